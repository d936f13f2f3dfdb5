{{- $name := include "ringdove.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ quote $name }}
  {{- include "ringdove.metadata" (dict "root" .) | nindent 2 }}
data:
  # Later upgrades of the chart read these two keys.
  chart: {{ quote .Chart.Name }}
  defaults: {{ include "ringdove.defaults" . }}
  # The number of nodes is not part of the pods' template, because a change would then restart all pods.
  nodes: {{ max 1 .Values.nodes | quote }}
  start: |
{{ .Files.Get "files/start" | trim | include "ringdove.script" }}
  stop: |
{{ .Files.Get "files/stop" | trim | include "ringdove.script" }}
  {{- if (.Values.backup).enabled }}
  backup: |
{{ .Files.Get "files/backup" | trim | include "ringdove.script" }}
  {{- end }}
