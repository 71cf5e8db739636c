# Service account and minimum permissions for `mesoraft kubernetes --nodes=tasks`.
#   kubectl apply -f rbac.yaml
#   kubectl create token mesoraft-kubernetes --namespace=kube-system --duration=8760h    # for its kubeconfig
apiVersion: v1
kind: ServiceAccount
metadata: {name: mesoraft-kubernetes, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: mesoraft-kubernetes}
rules:
- {apiGroups: [""], resources: [pods, namespaces, services], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [pods], verbs: [patch, delete]}
- {apiGroups: [""], resources: [pods/status], verbs: [update]}
- {apiGroups: [""], resources: [pods/binding], verbs: [create]}
- {apiGroups: [""], resources: [nodes], verbs: [get, list, watch, create, patch]}
- {apiGroups: [""], resources: [nodes/status], verbs: [patch]}
# For pods' environment variables and volumes.
- {apiGroups: [""], resources: [configmaps, secrets], verbs: [get]}
- {apiGroups: [""], resources: [serviceaccounts/token], verbs: [create]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch, create, patch, delete]}
# EndpointSlices have an owner reference to their Service.
- {apiGroups: [""], resources: [services/finalizers], verbs: [update]}
- {apiGroups: [events.k8s.io], resources: [events], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: mesoraft-kubernetes}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: mesoraft-kubernetes}
subjects:
- {kind: ServiceAccount, name: mesoraft-kubernetes, namespace: kube-system}
---
# This Role and its RoleBinding must be in the framework's --namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: mesoraft-kubernetes, namespace: kube-system}
rules:
- {apiGroups: [""], resources: [configmaps], verbs: [create]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
- {apiGroups: [""], resources: [services], resourceNames: [mesoraft-metrics], verbs: [patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: mesoraft-kubernetes, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesoraft-kubernetes}
subjects:
- {kind: ServiceAccount, name: mesoraft-kubernetes, namespace: kube-system}
---
# These Leases are the node heartbeats.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: mesoraft-kubernetes, namespace: kube-node-lease}
rules:
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: mesoraft-kubernetes, namespace: kube-node-lease}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mesoraft-kubernetes}
subjects:
- {kind: ServiceAccount, name: mesoraft-kubernetes, namespace: kube-system}
