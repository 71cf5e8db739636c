apiVersion: v1
kind: ServiceAccount
metadata: {name: flannel, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: mesoraft-flannel}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: mesoraft-flannel}
subjects: [{kind: ServiceAccount, name: flannel, namespace: kube-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: mesoraft-flannel}
rules:
- {apiGroups: [""], resources: [nodes], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [nodes/status], verbs: [patch]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: flannel, namespace: kube-system}
data:
  net-conf.json: |
    {"Network": "%POD_CIDR%", "Backend": {"Type": "vxlan"}}
  # Pods are routed rather than bridged, so no device keeps the subnet of a machine's previous cluster.
  # The node executor removes this configuration before it starts a kubelet.
  configure-cni.sh: |
    set -eu
    until [ -f /run/flannel/subnet.env ]; do sleep 0.2; done
    . /run/flannel/subnet.env
    network=${FLANNEL_SUBNET%/*}
    network=${network%.*}.$((${network##*.} - 1))/${FLANNEL_SUBNET#*/}
    cat >/cni/05-mesoraft.new <<END
    {"cniVersion": "0.4.0", "name": "mesoraft", "plugins": [
      {"type": "ptp", "mtu": $FLANNEL_MTU, "ipam": {
        "type": "host-local", "dataDir": "/run/mesoraft-cni",
        "ranges": [[{"subnet": "$network"}]], "routes": [{"dst": "0.0.0.0/0"}]}},
      {"type": "portmap", "capabilities": {"portMappings": true}}]}
    END
    mv /cni/05-mesoraft.new /cni/05-mesoraft.conflist
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: flannel, namespace: kube-system}
spec:
  selector: {matchLabels: {k8s-app: flannel}}
  template:
    metadata: {labels: {k8s-app: flannel}}
    spec:
      serviceAccountName: flannel
      priorityClassName: system-node-critical
      hostNetwork: true
      # The kubelet sets this label. An earlier pod would start before the node has its subnet.
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      terminationGracePeriodSeconds: 5
      containers:
      - name: flannel
        image: "%GHCR%/flannel-io/flannel:v0.27.4"
        command:
        - sh
        - -c
        - sh /etc/kube-flannel/configure-cni.sh & exec /opt/bin/flanneld --kube-subnet-mgr --ip-masq --iface="$NODE_IP"
        env:
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
        # The node executor's forwarder, which works before kube-proxy does.
        - {name: KUBERNETES_SERVICE_HOST, value: "127.0.0.1"}
        - {name: KUBERNETES_SERVICE_PORT, value: "6445"}
        resources: {requests: {cpu: 50m, memory: 50Mi}}
        securityContext: {capabilities: {add: [NET_ADMIN, NET_RAW]}}
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - {name: config, mountPath: /etc/kube-flannel}
        - {name: cni, mountPath: /cni}
        - {name: xtables, mountPath: /run/xtables.lock}
      volumes:
      - {name: config, configMap: {name: flannel}}
      - {name: cni, hostPath: {path: /var/lib/mesoraft-node/cni-conf}}
      - {name: xtables, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}
