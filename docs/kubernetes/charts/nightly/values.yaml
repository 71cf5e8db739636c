image: redis:7
schedule: "0 3 * * *"
# Release name of the `database` chart.
database: database
# Allocated from Mesos only while the job runs.
resources:
  requests: {cpu: 100m}
  limits: {memory: 32Mi}
