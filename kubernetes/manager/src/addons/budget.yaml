apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: ADD_ON, namespace: kube-system}
spec:
  selector: {matchLabels: {mesoraft/add-on: ADD_ON}}
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
