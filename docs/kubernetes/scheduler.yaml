# For kube-scheduler --config: it asks the `mesoraft kubernetes --nodes=kubelets` of its own machine at every placement.
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection:
  kubeconfig: /etc/kubernetes/scheduler.conf
# kube-scheduler does not see what other frameworks use, so a sample of the nodes may miss the one that has room.
percentageOfNodesToScore: 100
extenders:
- urlPrefix: http://127.0.0.1:10261
  filterVerb: filter
  bindVerb: bind
  nodeCacheCapable: true
  httpTimeout: 30s
