apiVersion: apps/v1
kind: Deployment
metadata: {name: scheduler, namespace: my-app}
spec:
  replicas: 2
  selector: {matchLabels: {app: scheduler}}
  template:
    metadata: {labels: {app: scheduler}}
    spec:
      serviceAccountName: my-app
      securityContext: {runAsUser: 10001} # the guard must be able to read the application's files
      initContainers:
        - name: guard
          image: example.com/scheduler
          command: [incumbent, guard, /run/leader]
          restartPolicy: Always # a sidecar: it starts before the application, and stops after it
          resources: {limits: {memory: 128Mi}}
          volumeMounts: [{name: leader, mountPath: /run/leader}]
      containers:
        - name: scheduler
          image: example.com/scheduler
          resources: {limits: {memory: 256Mi}}
          env:
            - {name: INCUMBENT_URL, value: "kubernetes://my-app"}
            - {name: INCUMBENT_GUARD_DIR, value: /run/leader}
          volumeMounts: [{name: leader, mountPath: /run/leader}]
      volumes: [{name: leader, emptyDir: {medium: Memory}}]
