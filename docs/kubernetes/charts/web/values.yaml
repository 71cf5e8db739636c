image: busybox:1
replicas: 2
# Release name of the `database` chart.
database: database
greeting: Hello
resources:
  requests: {cpu: 50m}
  limits: {memory: 32Mi}
