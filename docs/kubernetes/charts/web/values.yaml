image: busybox:1
replicas: 2
# The release of the chart `database`.
database: database
greeting: Hello
resources:
  requests: {cpu: 50m}
  limits: {memory: 32Mi}
