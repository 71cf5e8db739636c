apiVersion: v1
kind: ServiceAccount
metadata: {name: ingress, namespace: kube-system, labels: {mesoraft/add-on: ingress}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: mesoraft-ingress}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: mesoraft-ingress}
subjects: [{kind: ServiceAccount, name: ingress, namespace: kube-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: mesoraft-ingress}
rules:
- {apiGroups: [""], resources: [configmaps, namespaces, nodes, secrets, services], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingressclasses, ingresses], verbs: [get, list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}
- apiGroups: [gateway.networking.k8s.io]
  resources: [backendtlspolicies, gatewayclasses, gateways, grpcroutes, httproutes, referencegrants, tlsroutes]
  verbs: [get, list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources:
    [backendtlspolicies/status, gatewayclasses/status, gateways/status, grpcroutes/status, httproutes/status, tlsroutes/status]
  verbs: [update]
---
# It is not the default class, which would rival that of an operator's controller. Traefik serves Ingresses without a class anyway.
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: traefik}
spec: {controller: traefik.io/ingress-controller}
---
apiVersion: v1
kind: Service
metadata: {name: ingress, namespace: kube-system, labels: {mesoraft/add-on: ingress}}
spec:
  type: LoadBalancer
  selector: {mesoraft/add-on: ingress}
  # They could fall into the agents' ranges, and kube-proxy needs none for a node's address.
  allocateLoadBalancerNodePorts: false
  ports: [{name: web, port: 80}, {name: websecure, port: 443}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ingress, namespace: kube-system, labels: {mesoraft/add-on: ingress}}
spec:
  replicas: 2
  selector: {matchLabels: {mesoraft/add-on: ingress}}
  template:
    metadata: {labels: {mesoraft/add-on: ingress}}
    spec:
      serviceAccountName: ingress
      priorityClassName: system-cluster-critical
      topologySpreadConstraints:
      - topologyKey: kubernetes.io/hostname
        maxSkew: 1
        whenUnsatisfiable: DoNotSchedule
        labelSelector: {matchLabels: {mesoraft/add-on: ingress}}
        matchLabelKeys: [pod-template-hash]
      tolerations:
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      securityContext:
        runAsUser: 65532
        # A Gateway's listeners must name the ports of the entry points, so these are the public ones.
        sysctls: [{name: net.ipv4.ip_unprivileged_port_start, value: "80"}]
      containers:
      - name: traefik
        image: "%DOCKER%/library/traefik:v3.7.1"
        args:
        - --global.checkNewVersion=false
        - --ping
        - --entryPoints.traefik.address=:8080
        - --entryPoints.web.address=:80
        - --entryPoints.web.asDefault
        - --entryPoints.websecure.address=:443
        - --entryPoints.websecure.asDefault
        - --entryPoints.websecure.http.tls
        # kube-proxy sends connections to a terminating pod until it has learned of that.
        - --entryPoints.web.transport.lifeCycle.requestAcceptGraceTimeout=10s
        - --entryPoints.websecure.transport.lifeCycle.requestAcceptGraceTimeout=10s
        # The default of 2 s would send requests to deleted pods for that long.
        - --providers.providersThrottleDuration=100ms
        - --providers.kubernetesIngress.ingressEndpoint.publishedService=kube-system/ingress
        - --providers.kubernetesIngress.strictPrefixMatching
        - --providers.kubernetesGateway.statusAddress.service.name=ingress
        - --providers.kubernetesGateway.statusAddress.service.namespace=kube-system
        resources: {requests: {cpu: 40m, memory: 70Mi}}
        # The ping succeeds before the routes are loaded.
        readinessProbe: {httpGet: {path: /ping, port: 8080}, initialDelaySeconds: 5, periodSeconds: 2, timeoutSeconds: 5}
        livenessProbe: {httpGet: {path: /ping, port: 8080}, timeoutSeconds: 5, failureThreshold: 10}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
        terminationMessagePolicy: FallbackToLogsOnError
