# The name of the release becomes the name of the StatefulSet and of the service for Redis clients.

# Build the image from examples/deploy/Dockerfile, and push it to your own registry.
image:
  repository: ringdove
  tag: latest
  # Entries of the form { name: SECRET }.
  pullSecrets: []

# The number of pods. When you lower it, the removed nodes hand over their partitions and leave the cluster.
nodes: 3

# The number of replicas of each partition. It applies when the cluster forms; later, use CONFIG SET replicas.
replicas: 2

# Makes the cluster look like a single Redis server. This cannot be changed once the cluster has formed.
standalone: false

# The failure domains over which the pods, and the replicas of each partition, are spread:
#   machine   each Kubernetes node
#   topology  the label topology.kubernetes.io/zone, which Kubernetes copies to pods from version 1.35 on
#   none      the replicas of a partition may share a machine
zones: machine

# The memory limit for entries.
maxMemory: 1gb

# The request covers a full node under ordinary load. The limit follows the formula in docs/deploy.md, which also covers overload:
# 4/3 of maxMemory, plus 1,300 MiB, plus max-pipeline-size, which is an eighth of the limit by default.
resources:
  requests: { cpu: "1", memory: 1536Mi }
  limits: { memory: 3072Mi }

# Without volumes, the data is lost when all pods stop. Kubernetes cannot change these values in an existing StatefulSet.
persistence:
  enabled: true
  # Allow for twice maxMemory, or four times if standalone is set, plus 2 GB.
  size: 4Gi
  # Empty means the default class.
  storageClass: ""

# The names of existing Kubernetes secrets. The chart creates none.
secrets:
  # Has the key "secret", with the cluster's secret.
  cluster: ringdove
  # Has the keys ca.pem, node.pem and node.key, and client.pem and client.key for the ringdove command in the pods. If this
  # is set, the nodes use the certificates instead of the cluster's secret.
  certificates: ""
  # Has the key "password", with the password of the user "default".
  password: ""
  # Has the key "users.acl", with users in the format of Redis's ACL file.
  users: ""

# Further settings of the nodes, by the names of their flags. For example: { eviction: allkeys-lru, resp-tls: true }
settings: {}

stopping:
  # How long a pod may take to stop. A node that leaves has to send all its data to other nodes within this time.
  gracePeriodSeconds: 300
  # The part of that time for which a restarting pod waits until the cluster can do without it.
  waitSeconds: 60

disruptionBudget:
  enabled: true
  maxUnavailable: 1

# A ServiceMonitor needs the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 15s
  # The labels by which your Prometheus selects its monitors.
  labels: {}

nodeSelector: {}
tolerations: []
