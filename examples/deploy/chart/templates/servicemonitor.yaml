{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "ringdove.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ quote $name }}
  {{- include "ringdove.metadata" (dict "root" . "labels" .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: { app: {{ quote $name }} }
  # Only the headless service has this port. That service also lists the nodes that are not ready.
  endpoints:
    - { port: admin, path: /metrics, interval: {{ .Values.serviceMonitor.interval }} }
{{- end }}
