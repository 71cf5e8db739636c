apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  greeting: {{ .Values.greeting | quote }}
  index.cgi: |
    #!/bin/sh
    visits=$(printf 'INCR visits\r\nQUIT\r\n' | nc "$DATABASE" 6379 | sed -n 's/^:\([0-9]*\).*/\1/p')
    [ -n "$visits" ] || exec printf 'Status: 503 Service Unavailable\r\n\r\nThe database does not answer.\n'
    printf 'Content-Type: text/plain\r\n\r\n%s, visitor %s\n' "$(cat /www/cgi-bin/greeting)" "$visits"
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  selector: {app: {{ .Release.Name | quote }}}
  ports: [{port: 80, targetPort: 8080}]
---
# `mesoraft agents drain` and `kubectl drain` both respect this budget.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ .Release.Name | quote }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {app: {{ .Release.Name | quote }}}
  template:
    metadata:
      labels: {app: {{ .Release.Name | quote }}}
    spec:
      terminationGracePeriodSeconds: 5
      securityContext: {runAsNonRoot: true, runAsUser: 65534, seccompProfile: {type: RuntimeDefault}}
      initContainers:
      - name: wait-for-database
        image: {{ .Values.image | quote }}
        command: [sh, -c, 'until echo QUIT | nc -w 2 "$0" 6379; do sleep 1; done', {{ .Values.database | quote }}]
        resources: {{ toJson .Values.resources }}
      containers:
      - name: httpd
        image: {{ .Values.image | quote }}
        command: [httpd, -f, -p, "8080", -h, /www]
        env: [{name: DATABASE, value: {{ .Values.database | quote }}}]
        resources: {{ toJson .Values.resources }}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts: [{name: site, mountPath: /www/cgi-bin}]
      volumes:
      - name: site
        configMap: {name: {{ .Release.Name | quote }}, defaultMode: 0555}
