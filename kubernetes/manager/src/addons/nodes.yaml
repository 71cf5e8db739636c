# The framework and the node executors watch the manager's ConfigMap.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: mesoraft-nodes-config, namespace: kube-system}
rules:
- {apiGroups: [""], resources: [configmaps], resourceNames: [mesoraft-nodes], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: mesoraft-nodes-config, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesoraft-nodes-config}
subjects:
- {kind: ServiceAccount, name: mesoraft-kubernetes, namespace: kube-system}
- {kind: Group, name: "system:nodes"}
