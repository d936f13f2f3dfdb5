{{- $name := include "ringdove.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  {{- include "ringdove.metadata" (dict "root" . "annotations" (.Values.service).annotations) | nindent 2 }}
spec:
  selector: { app: {{ quote $name }} }
  ports:
    - { name: redis, port: 6379 }
---
# All nodes use the DNS name of this headless service as their seed.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  {{- include "ringdove.metadata" (dict "root" .) | nindent 2 }}
spec:
  clusterIP: None
  # A node becomes ready only after it has joined a cluster, so DNS must also list pods that are not ready.
  publishNotReadyAddresses: true
  selector: { app: {{ quote $name }} }
  ports:
    - { name: quic, port: 7379, protocol: UDP }
    - { name: admin, port: 9379 }
