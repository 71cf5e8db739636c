# For kube-scheduler --config. Uses `mesoraft kubernetes --nodes=kubelets` on the same host as a scheduler extender.
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection:
  kubeconfig: /etc/kubernetes/scheduler.conf
# kube-scheduler cannot see other frameworks' usage, so sampling could miss the only node with free resources.
percentageOfNodesToScore: 100
extenders:
- urlPrefix: http://127.0.0.1:10261
  filterVerb: filter
  preemptVerb: preempt
  bindVerb: bind
  nodeCacheCapable: true
  httpTimeout: 30s
