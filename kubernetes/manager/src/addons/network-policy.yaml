apiVersion: v1
kind: ServiceAccount
metadata: {name: network-policy, namespace: kube-system, labels: {mesoraft/add-on: network-policy}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: mesoraft-network-policy}
rules:
- {apiGroups: [""], resources: [namespaces, nodes, pods, services], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: mesoraft-network-policy}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: mesoraft-network-policy}
subjects: [{kind: ServiceAccount, name: network-policy, namespace: kube-system}]
---
# The kernel applies kube-router's rules, so they hold while it is down or overloaded.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: network-policy, namespace: kube-system}
spec:
  selector: {matchLabels: {mesoraft/add-on: network-policy}}
  template:
    metadata: {labels: {mesoraft/add-on: network-policy}}
    spec:
      serviceAccountName: network-policy
      priorityClassName: system-node-critical
      hostNetwork: true
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      terminationGracePeriodSeconds: 15
      containers:
      - name: kube-router
        image: "%DOCKER%/cloudnativelabs/kube-router:v2.10.0"
        # Rules that outlast the add-on would block later pods. Its --cleanup-config would also flush the host's IPVS.
        command:
        - sh
        - -c
        - |
          trap 'kill -9 $!; wait; for chain in INPUT FORWARD OUTPUT; do iptables -w -F KUBE-ROUTER-$chain; done; exit 0' TERM
          kube-router --run-router=false --run-service-proxy=false --master=https://127.0.0.1:6445 --health-addr=127.0.0.1 \
            --service-cluster-ip-range=%SERVICE_CIDR% --service-node-port-range="$NODE_PORTS" &
          wait $!
        env:
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: NODE_PORTS, value: "%NODE_PORTS%"}
        readinessProbe: {httpGet: {host: 127.0.0.1, port: 20244, path: /healthz}, timeoutSeconds: 5}
        resources: {requests: {cpu: 20m, memory: 50Mi}}
        securityContext: {capabilities: {add: [NET_ADMIN, NET_RAW]}}
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts: [{name: xtables, mountPath: /run/xtables.lock}]
      volumes: [{name: xtables, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}]
