apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: { app: {{ .Release.Name }} }
spec:
  selector: { app: {{ .Release.Name }} }
  ports:
    - { name: redis, port: 6379 }
---
# All nodes use the DNS name of this headless service as their seed.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: { app: {{ .Release.Name }} }
spec:
  clusterIP: None
  # A node becomes ready only after it has joined a cluster, so DNS must also list pods that are not ready.
  publishNotReadyAddresses: true
  selector: { app: {{ .Release.Name }} }
  ports:
    - { name: quic, port: 7379, protocol: UDP }
    - { name: admin, port: 9379 }
