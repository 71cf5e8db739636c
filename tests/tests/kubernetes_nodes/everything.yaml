# A pod with what only a kubelet can do.
apiVersion: v1
kind: Pod
metadata: {name: everything, labels: {app: everything}}
spec:
  securityContext: {runAsNonRoot: true, runAsUser: 65534, fsGroup: 2000, seccompProfile: {type: RuntimeDefault}}
  terminationGracePeriodSeconds: 120
  volumes: [{name: work, emptyDir: {medium: Memory}}]
  initContainers:
  - name: init
    image: busybox:1
    command: [sh, -c, "echo initialized > /work/index.html"]
    volumeMounts: &work [{name: work, mountPath: /work}]
  - name: sidecar
    restartPolicy: Always
    image: busybox:1
    command: [sh, -c, "trap exit TERM; httpd -f -p 8080 -h /work & wait"]
    volumeMounts: *work
    startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 600}
  containers:
  - name: main
    image: busybox:1
    stdin: true
    command: [sh, -c, "trap exit TERM; rm -f /work/ill; cat /work/index.html; exec 3<&0; cat <&3 & wait"]
    volumeMounts: *work
    securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
    lifecycle:
      postStart: {exec: {command: [touch, /work/started]}}
      preStop: {exec: {command: [touch, /work/stopped]}}
    readinessProbe: {httpGet: {port: 8080, path: /started}, periodSeconds: 1, timeoutSeconds: 60}
    livenessProbe: {exec: {command: [test, "!", -e, /work/ill]}, periodSeconds: 2, timeoutSeconds: 60, failureThreshold: 2}
