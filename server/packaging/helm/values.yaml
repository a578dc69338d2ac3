image:
  # The place to which you have pushed the image of the Containerfile. Required.
  repository: ""
  # The chart's appVersion by default. A tag such as 1.10 needs quotes.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# A Secret with the keys `password` and `cluster-secret`; by default, it has the name of the release.
secretName: ""

auth:
  # If set, this user has the password and all permissions, and the default user is off.
  user: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. If set, port 6379 accepts only TLS.
  secretName: ""

# unified makes the cluster look like one Redis, to all client libraries and to operators.
# Empty for the node's default, member.
clientView: ""

# Number of pods; 0 stops the cluster and keeps its members.
# Change it with `helm upgrade`, which drains the nodes of pods that go.
replicas: 3
# Number of pods that begin the cluster; the others join it. It must never change.
founders: 3
region: default
# Time in which nodes have to be drained. Helm's --timeout, 5 minutes by default, must be longer.
drainSeconds: 270
# Zones that the pods take in turn, if you know where they run. Otherwise those of their nodes.
zones: []
# Each upgrade makes `members` the rule of a group. Groups with `nodes` instead, and prefixes, count
# only when the cluster is created.
groups:
  - name: root
    members: 3
# For instance: [{prefix: "jobs:", group: jobs}]
prefixes: []

# Keys of the configuration file. For instance: {maxmemory: 2gb}
settings: {}

# Environment of the nodes, such as the credentials for backups.
# For instance: [{name: AWS_REGION, value: eu-central-1}]
env: []
# For instance: [secretRef: {name: shop-s3}]
envFrom: []

serviceAccount:
  create: false
  # The release's name if it is created, and otherwise the namespace's default.
  name: ""
  # For instance, the IAM role of the backup.
  annotations: {}

metrics:
  # The port for metrics, health checks and the console; 0 for none.
  port: 0
  # Both need the Prometheus Operator, and metrics.port.
  serviceMonitor: false
  prometheusRule: false
  # Labels by which Prometheus selects these two objects.
  labels: {}
  # A Secret with the keys `username` and `password` of a user with +info. If empty, Prometheus
  # logs in like the probes.
  secretName: ""

# The volume for /tmp, where `bailiwick export` and `restore` also keep what exceeds their memory.
# An empty medium is the node's disk.
tmp:
  medium: Memory

storage:
  size: 10Gi
  # The default class if empty.
  className: ""

# Additional ports of the Service. For instance: [{name: tls, port: 6380}]
extraPorts: []
# Volumes for files that settings name, such as certificates.
extraVolumes: []
extraVolumeMounts: []

clusterDomain: cluster.local
# Time for the last checkpoint.
terminationGracePeriodSeconds: 600
# Time for which a pod that is told to end goes on while its groups need it for their majority.
majorityWaitSeconds: 86400
resources: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
# If empty, pods prefer different machines.
affinity: {}
