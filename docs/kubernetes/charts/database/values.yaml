image: redis:7
storage: 1Gi
resources:
  requests: {cpu: 100m}
  limits: {memory: 128Mi}
