image:
  # The place to which you have pushed the image of the Containerfile. Required.
  repository: ""
  # The chart's appVersion by default.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# A Secret with the keys `password` and `cluster-secret`; by default, it has the name of the release.
secretName: ""

# Number of nodes. Pod 0 is node 1.
replicas: 3
region: default
# Groups and prefixes with which the cluster is created. Commands change them afterwards.
groups:
  - name: root
    nodes: [1, 2, 3]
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
