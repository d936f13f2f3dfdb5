{{- if (.Values.backup).enabled }}
{{- $backup := .Values.backup }}
{{- $name := include "ringdove.name" . }}
{{- /* The name of a CronJob has at most 52 characters. */}}
{{- $job := include "ringdove.shorten" (list 52 (printf "%s-backup" $name)) }}
{{- /* Services and disruption budgets select nodes by the label `app`. No release has this one, because no service has a dot. */}}
{{- $app := printf "%s.backup" $name }}
{{- $secrets := include "ringdove.secrets" . | fromYaml }}
{{- $purpose := ternary "cluster" "certificates" (hasKey $secrets "cluster") }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $job }}
  {{- include "ringdove.metadata" (dict "root" . "app" $app) | nindent 2 }}
spec:
  schedule: {{ $backup.schedule | default "0 3 * * *" | quote }}
  timeZone: {{ $backup.timeZone | default "Etc/UTC" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A job that never ends would prevent all later backups.
      activeDeadlineSeconds: {{ $backup.timeoutSeconds | default 3600 | int64 }}
      template:
        metadata:
          {{- include "ringdove.metadata" (dict "root" . "isPod" true "app" $app "labels" .Values.podLabels "annotations" $backup.podAnnotations) | nindent 10 }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          {{- include "ringdove.pod" . | nindent 10 }}
          {{- with (.Values.affinity).nodeAffinity }}
          affinity:
            nodeAffinity:
              {{- toYaml . | nindent 14 }}
          {{- end }}
          containers:
            - name: backup
              {{- include "ringdove.container" . | nindent 14 }}
              command: [sh, /etc/ringdove/scripts/backup]
              env:
                - { name: NODES, value: "{{ $name }}-nodes:7379" }
                - { name: DIRECTORY, value: /var/backups/ringdove/{{ $name }} }
                - { name: KEEP, value: "{{ $backup.keep | default 7 | int64 }}" }
                {{- if $secrets.cluster }}
                - { name: RINGDOVE_SECRET_FILE, value: /etc/ringdove/cluster/secret }
                {{- else }}
                - { name: RINGDOVE_CERTS, value: /etc/ringdove/certificates }
                {{- end }}
              {{- with $backup.resources }}
              resources:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              volumeMounts:
                - { name: scripts, mountPath: /etc/ringdove/scripts, readOnly: true }
                - { name: {{ $purpose }}, mountPath: /etc/ringdove/{{ $purpose }}, readOnly: true }
                - { name: backups, mountPath: /var/backups/ringdove }
          volumes:
            - { name: scripts, configMap: { name: {{ quote $name }} } }
            - { name: {{ $purpose }}, secret: {{ get $secrets $purpose | toJson }} }
            - { name: backups, persistentVolumeClaim: { claimName: {{ $backup.existingClaim | default $job | quote }} } }
{{- if not $backup.existingClaim }}
---
# The backups outlive the release.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $job }}
  {{- include "ringdove.metadata" (dict "root" . "app" $app "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: { storage: {{ $backup.size | default "30Gi" }} }
{{- end }}
{{- end }}
