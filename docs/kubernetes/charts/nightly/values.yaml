image: redis:7
schedule: "0 3 * * *"
# The release of the chart `database`.
database: database
# Taken from Mesos only while the job runs.
resources:
  requests: {cpu: 100m}
  limits: {memory: 32Mi}
