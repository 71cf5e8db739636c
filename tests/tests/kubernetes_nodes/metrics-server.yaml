# metrics-server for a cluster that is thrown away: it has every right, and trusts every kubelet.
apiVersion: v1
kind: ServiceAccount
metadata: {name: metrics-server}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: metrics-server}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: metrics-server, namespace: default}]
---
apiVersion: v1
kind: Pod
metadata: {name: metrics-server, labels: {app: metrics-server}}
spec:
  serviceAccountName: metrics-server
  containers:
  - name: main
    image: metrics-server:1
    args: [--kubelet-insecure-tls, --kubelet-preferred-address-types=InternalIP, --metric-resolution=10s, --kubelet-request-timeout=9s]
    resources: {requests: {cpu: 100m}, limits: {memory: 200Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: metrics-server}
spec: {selector: {app: metrics-server}, ports: [{port: 443}]}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec:
  group: metrics.k8s.io
  version: v1beta1
  service: {name: metrics-server, namespace: default}
  insecureSkipTLSVerify: true
  groupPriorityMinimum: 100
  versionPriority: 100
