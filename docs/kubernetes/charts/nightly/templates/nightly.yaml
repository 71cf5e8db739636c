apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}
spec:
  schedule: {{ .Values.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          securityContext: {runAsNonRoot: true, runAsUser: 65534}
          containers:
          - name: file-visits
            image: {{ .Values.image | quote }}
            command: [redis-cli, -e, -h, {{ .Values.database | quote }}, EVAL]
            args: ["return redis.call('RPUSH', KEYS[2], redis.call('GETDEL', KEYS[1]) or 0)", "2", visits, days]
            resources: {{ toJson .Values.resources }}
