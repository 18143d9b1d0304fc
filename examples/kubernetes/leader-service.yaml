apiVersion: v1
kind: Service
metadata: {name: scheduler, namespace: my-app}
spec:
  ports: [{name: http, port: 80, targetPort: 8080}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: scheduler-leader
  namespace: my-app
  labels: {kubernetes.io/service-name: scheduler, endpointslice.kubernetes.io/managed-by: incumbent}
addressType: IPv4
ports: [{name: http, port: 8080, protocol: TCP}]
endpoints: []
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: scheduler, namespace: my-app}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: scheduler, namespace: my-app}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, update, delete]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    resourceNames: [scheduler-leader]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: scheduler, namespace: my-app}
subjects: [{kind: ServiceAccount, name: scheduler, namespace: my-app}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: scheduler}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: scheduler, namespace: my-app}
spec:
  replicas: 2
  selector: {matchLabels: {app: scheduler}}
  template:
    metadata: {labels: {app: scheduler}}
    spec:
      serviceAccountName: scheduler
      containers:
        - name: scheduler
          image: example.com/scheduler
          ports: [{containerPort: 8080}]
          env:
            - {name: INCUMBENT_URL, value: "kubernetes://my-app"}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
