{{/*
`helm upgrade --reuse-values` hides this chart's values.yaml behind that of the installed chart. The templates must therefore
work without the values that the chart of 0.3.0 lacks.
*/}}

{{/* Indents a script for the ConfigMap, and leaves its empty lines empty. */}}
{{- define "ringdove.script" -}}
{{ regexReplaceAll "(?m)^(.)" . "    ${1}" }}
{{- end }}

{{/* The volume of each secret that the pods mount, by its purpose, as YAML. */}}
{{- define "ringdove.secrets" -}}
{{- $given := .Values.secrets }}
{{- if and $given.tls $given.certificates }}
{{- fail "set only one of secrets.tls and secrets.certificates" }}
{{- else if and $given.previous (or $given.tls $given.certificates) }}
{{- fail "secrets.previous needs a cluster with a secret, not with certificates" }}
{{- else if $given.tls }}
certificates:
  secretName: {{ quote $given.tls }}
  items: [{ key: ca.crt, path: ca.pem }, { key: tls.crt, path: node.pem }, { key: tls.key, path: node.key }]
{{- else if $given.certificates }}
certificates: { secretName: {{ quote $given.certificates }} }
{{- else }}
{{- $default := ternary "ringdove" (include "ringdove.name" .) (eq (include "ringdove.defaults" .) "shared") }}
cluster: { secretName: {{ $given.cluster | default $default | quote }} }
{{- end }}
{{- range $purpose, $name := pick $given "previous" "password" "users" }}
{{- if $name }}
{{ $purpose }}: { secretName: {{ quote $name }} }
{{- end }}
{{- end }}
{{- /* If this secret is missing, the pod still starts, so that its script can name the choices. */}}
{{- with $given.access }}
access: { secretName: {{ quote . }}, optional: true }
{{- end }}
{{- end }}

{{/*
Takes a list of the nodes' settings and of `extraEnv`, and fails unless they admit Redis clients from other pods. A variable
that refers to a secret or a ConfigMap counts, because the chart cannot see its value.
*/}}
{{- define "ringdove.requireAccess" -}}
{{- $variables := dict }}
{{- range $flag, $value := first . }}
{{- $_ := set $variables (printf "RINGDOVE_%s" ($flag | upper | replace "-" "_")) $value }}
{{- end }}
{{- range last . }}{{ $_ := set $variables .name (.valueFrom | default .value) }}{{ end }}
{{- $mode := $variables.RINGDOVE_PROTECTED_MODE }}
{{- $isUnprotected := or (kindIs "map" $mode) (has (toString $mode) (list "no" "false")) }}
{{- if not (or $variables.RINGDOVE_REQUIRE_PASS_FILE $variables.RINGDOVE_ACL_FILE $isUnprotected) }}
{{- fail (join "\n" (list
  "Redis clients need a password, users, or protected-mode no. Set one of these values:"
  "  secrets.password=SECRET       an existing secret with the key \"password\""
  "  secrets.users=SECRET          an existing secret with the key \"users.acl\""
  "  settings.protected-mode=no    no password, as before 0.6.0: anyone who reaches a pod can read and write all keys"
)) }}
{{- end }}
{{- end }}

{{/* The nodes' settings that are the same in all pods, by the names of their flags, as YAML. */}}
{{- define "ringdove.settings" -}}
{{- $values := .Values }}
{{- $drain := sub $values.stopping.gracePeriodSeconds (add $values.stopping.waitSeconds 20) }}
{{- if lt $drain 1 }}
{{- fail "stopping.gracePeriodSeconds must exceed stopping.waitSeconds by more than 20" }}
{{- end }}
{{- $name := include "ringdove.name" . }}
{{- $own := dict "seed" (printf "%s-nodes:7379" $name) "replicas" $values.replicas "max-memory" $values.maxMemory }}
{{- if eq (include "ringdove.defaults" .) "own" }}
{{- $_ := set $own "cluster" (include "ringdove.shorten" (list 64 (printf "%s.%s" $name .Release.Namespace))) }}
{{- end }}
{{- $_ := set $own "drain-timeout" (printf "%ds" $drain) }}
{{- if $values.standalone }}{{ $_ := set $own "standalone" true }}{{ end }}
{{- with $values.failureTimeout }}{{ $_ := set $own "failure-timeout" . }}{{ end }}
{{- /* The root of a volume may contain "lost+found", so the data directory is a subdirectory. */}}
{{- if $values.persistence.enabled }}{{ $_ := set $own "data" "/var/lib/ringdove/node" }}{{ else }}{{ $_ := set $own "in-memory" true }}{{ end }}
{{- $secrets := include "ringdove.secrets" . | fromYaml }}
{{- if $secrets.cluster }}{{ $_ := set $own "secret-file" "/etc/ringdove/cluster/secret" }}{{ end }}
{{- if $secrets.previous }}{{ $_ := set $own "previous-secret-file" "/etc/ringdove/previous/secret" }}{{ end }}
{{- if $secrets.certificates }}{{ $_ := set $own "certs" "/etc/ringdove/certificates" }}{{ end }}
{{- if $secrets.password }}{{ $_ := set $own "require-pass-file" "/etc/ringdove/password/password" }}{{ end }}
{{- if $secrets.users }}{{ $_ := set $own "acl-file" "/etc/ringdove/users/users.acl" }}{{ end }}
{{- range $flag, $value := $values.settings }}{{ $_ := set $own $flag $value }}{{ end }}
{{- /* Helm reads an unquoted `no` in a file as false. */}}
{{- if eq (get $own "protected-mode" | toString) "false" }}{{ $_ := set $own "protected-mode" "no" }}{{ end }}
{{- if not $secrets.access }}{{ include "ringdove.requireAccess" (list $own $values.extraEnv) }}{{ end }}
{{- range $flag, $value := $own }}
{{- /* Helm reads numbers as floats, and would print large ones with an exponent. */}}
{{ $flag }}: {{ ternary (int64 $value) $value (kindIs "float64" $value) | quote }}
{{- end }}
{{- end }}

{{/*
Takes a list of two maps, and prints the first with the fields of the second. A null removes a field. So does an empty string,
because Helm 4 drops the nulls in the values.yaml of a parent chart.
*/}}
{{- define "ringdove.overlay" -}}
{{- $fields := first . }}
{{- range $field, $value := last . }}
{{- if or (kindIs "invalid" $value) (eq (toString $value) "") }}{{ $_ := unset $fields $field }}{{ else }}{{ $_ := set $fields $field $value }}{{ end }}
{{- end }}
{{- toYaml $fields }}
{{- end }}

{{/* The fields that the pods of nodes and of backups have in common. */}}
{{- define "ringdove.pod" -}}
# The variables for a service whose name begins with "ringdove" would look like misspelt settings.
enableServiceLinks: false
{{- $optional := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- range $field, $value := set $optional "imagePullSecrets" .Values.image.pullSecrets }}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end }}
{{- end }}
{{- $security := dict "runAsNonRoot" true "runAsUser" 7379 "runAsGroup" 7379 "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- $security = merge $security (dict "fsGroup" 7379 "fsGroupChangePolicy" "OnRootMismatch") }}
securityContext:
  {{- include "ringdove.overlay" (list $security .Values.podSecurityContext) | nindent 2 }}
{{- end }}

{{/* The fields that their containers have in common. */}}
{{- define "ringdove.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- $security := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext:
  {{- include "ringdove.overlay" (list $security .Values.securityContext) | nindent 2 }}
{{- end }}
