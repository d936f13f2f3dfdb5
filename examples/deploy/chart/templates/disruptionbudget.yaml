{{- if .Values.disruptionBudget.enabled }}
{{- $name := include "ringdove.name" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ quote $name }}
  {{- include "ringdove.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: {{ .Values.disruptionBudget.maxUnavailable }}
  selector:
    matchLabels: { app: {{ quote $name }} }
{{- end }}
