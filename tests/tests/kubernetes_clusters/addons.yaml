# Two servers, which their host port keeps on different nodes. Each serves its name from a volume.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 1000}
      containers:
      - name: main
        image: busybox:1
        command: [sh, -c, "hostname >/data/index.html; exec httpd -f -p 8080 -h /data"]
        ports: [{containerPort: 8080, hostPort: 31080}]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, timeoutSeconds: 10}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: first}
spec:
  selector: {statefulset.kubernetes.io/pod-name: web-0}
  ports: [{port: 80, targetPort: 8080}]
