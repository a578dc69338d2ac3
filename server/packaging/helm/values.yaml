image:
  # The place to which you have pushed the image of the Containerfile. Required.
  repository: ""
  # The chart's appVersion by default.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# A Secret with the keys `password` and `cluster-secret`; by default, it has the name of the release.
secretName: ""

# Number of pods. Change it with `helm upgrade`, which drains the nodes of pods that go.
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
