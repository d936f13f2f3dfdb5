apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  labels: { app: {{ .Release.Name }} }
data:
  # The number of nodes is not part of the pods' template, because a change would then restart all pods.
  nodes: {{ max 1 .Values.nodes | quote }}
  stop: |
{{ .Files.Get "files/stop" | trim | include "ringdove.script" }}
