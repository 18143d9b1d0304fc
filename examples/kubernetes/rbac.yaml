# The service account of deployment.yaml, with the permissions that the Kubernetes engine needs.
apiVersion: v1
kind: ServiceAccount
metadata: {name: my-app, namespace: my-app}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: elections, namespace: my-app}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: elections, namespace: my-app}
subjects: [{kind: ServiceAccount, name: my-app, namespace: my-app}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: elections}
