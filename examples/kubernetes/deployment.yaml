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
      containers:
        - name: scheduler
          image: example.com/scheduler
          env: [{name: INCUMBENT_URL, value: "kubernetes://my-app"}]
          volumeMounts: [{name: leader, mountPath: /run/leader}]
      volumes: [{name: leader, emptyDir: {medium: Memory}}]
