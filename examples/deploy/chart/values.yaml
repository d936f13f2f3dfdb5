# The name of the StatefulSet and of the service for Redis clients. Empty means the name of the release, or RELEASE-ringdove if
# this chart is a dependency of another. The names of the volumes follow from it, so do not change it after the installation.
fullnameOverride: ""
# Replaces "ringdove" in that name, and in the label app.kubernetes.io/name.
nameOverride: ""

# For the `condition` of a chart that depends on this one. This chart itself ignores the value.
enabled: true

# Load the image of a release or build one from examples/deploy/Dockerfile, and push it to your own registry.
image:
  repository: ringdove
  tag: latest
  # Always, IfNotPresent or Never. Empty leaves the choice to Kubernetes.
  pullPolicy: ""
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

# How long a pod may be silent before the others continue without it, from 250ms to 30s. Empty means the default of 1.5s.
failureTimeout: ""

# The memory limit for entries.
maxMemory: 1gb

# The request covers a full node under ordinary load. The limit follows the formula in docs/deploy.md, which also covers overload:
# 4/3 of maxMemory, plus 1,150 MiB, plus max-pipeline-size, which is an eighth of the limit by default.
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
#
# Redis clients need one of `password`, `users` and `access`. To admit anyone instead, set `settings: { protected-mode: "no" }`.
secrets:
  # Has the key "secret", with the cluster's secret. Empty means the secret that has the name of the StatefulSet, or
  # "ringdove" in a release that the chart of 0.3.0 installed.
  cluster: ""
  # Has the key "secret", with the secret that the one above replaces. Set this only while you change the secret.
  previous: ""
  # Has the keys ca.crt, tls.crt and tls.key, as cert-manager writes them. If this is set, the nodes use the certificate instead
  # of the cluster's secret.
  tls: ""
  # An alternative to tls, with the keys that `ringdove certs` writes: ca.pem, node.pem and node.key, and optionally client.pem
  # and client.key for the ringdove command in the pods.
  certificates: ""
  # Has the key "password", with the password of the user "default".
  password: ""
  # Has the key "users.acl", with users in the format of Redis's ACL file. Unless there is a password, that file must turn the user
  # "default" off or give it a password.
  users: ""
  # Leaves the choice to a secret, which has the key "password" or "users.acl", or the key "protected-mode" with the value "no".
  # Without such a key, the pods fail when they start. The manifest kubernetes.yaml uses this.
  access: ""

# If this is set, each pod tells cluster and Sentinel clients its DNS name instead of its IP address, so that they can verify a
# certificate for *.NAME-nodes.NAMESPACE.DOMAIN. The value is the DOMAIN, which is usually svc.cluster.local.
announceDomain: ""

# Further settings of the nodes, by the names of their flags. For example: { eviction: allkeys-lru, resp-tls: true }
# The setting "cluster" is NAME.NAMESPACE by default, with the name of the StatefulSet.
# A change to a setting that the cluster shares, such as eviction, applies when the last pod has restarted with it.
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

# A CronJob that runs `ringdove backup`, and writes the files to a volume.
backup:
  enabled: false
  schedule: "0 3 * * *"
  timeZone: Etc/UTC
  # The number of backups to keep. Older ones are deleted after a backup has succeeded.
  keep: 7
  # How long a backup may take, including its two retries.
  timeoutSeconds: 3600
  # The name of a PersistentVolumeClaim. Empty means that the chart creates one, which `helm uninstall` does not delete.
  existingClaim: ""
  # Allow for keep + 2 times the data of the whole cluster.
  size: 30Gi
  storageClass: ""
  # A backup fails without the memory of the largest partition, which has all keys of database 0 if standalone is set.
  resources: {}
  podAnnotations: {}

# For all objects and pods. The label "app" belongs to the chart.
commonLabels: {}
commonAnnotations: {}
# For the pods of the nodes and of the backups.
podLabels: {}
# For the pods of the nodes.
podAnnotations: {}
# The service for Redis clients.
service:
  annotations: {}
serviceAccount:
  annotations: {}

# Each field replaces the chart's field of that name, and "" removes it. The chart's fields meet the Pod Security standard
# "restricted". They run the pods as user and group 7379, with a read-only root file system.
podSecurityContext: {}
securityContext: {}

priorityClassName: ""
nodeSelector: {}
tolerations: []
# A podAntiAffinity replaces the chart's, which prefers a different machine for each node. Backups use only the nodeAffinity.
affinity: {}
# These replace the constraint that `zones: topology` adds.
topologySpreadConstraints: []

# For the container of each node.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
