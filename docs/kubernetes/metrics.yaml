# Registers `mesoraft kubernetes --nodes=tasks` as the metrics.k8s.io API, for `kubectl top` and autoscalers.
# Do not apply it if metrics-server is installed. The port must match --port. The active instance points the Service
# at its own address.
apiVersion: v1
kind: Service
metadata: {name: mesoraft-metrics, namespace: kube-system}
spec:
  type: ExternalName
  externalName: mesoraft.invalid
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec:
  group: metrics.k8s.io
  version: v1beta1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {name: mesoraft-metrics, namespace: kube-system, port: 10250}
