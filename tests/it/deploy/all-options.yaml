# Values that turn on every optional part of the chart.
image: { repository: registry.invalid/ringdove, tag: "1", pullSecrets: [{ name: registry }] }
nodes: 4
replicas: 3
standalone: true
zones: topology
persistence: { storageClass: fast }
secrets: { certificates: certificates, password: password, users: users }
settings: { eviction: allkeys-lru, max-clients: 1000000, copy-rate: 100000000 }
serviceMonitor: { enabled: true, labels: { release: prometheus } }
nodeSelector: { kubernetes.io/os: linux }
tolerations: [{ key: dedicated, operator: Exists }]
