{{/* Indents a script for the ConfigMap, and leaves its empty lines empty. */}}
{{- define "ringdove.script" -}}
{{ regexReplaceAll "(?m)^(.)" . "    ${1}" }}
{{- end }}

{{/* The names of the secrets that the pods mount, by their purpose, as YAML. */}}
{{- define "ringdove.secrets" -}}
{{- $unused := ternary "cluster" "certificates" (not (empty .Values.secrets.certificates)) }}
{{- if not (or .Values.secrets.cluster .Values.secrets.certificates) }}
{{- fail "set secrets.cluster or secrets.certificates" }}
{{- end }}
{{- range $purpose, $name := omit .Values.secrets $unused }}
{{- if $name }}
{{ $purpose }}: {{ $name | quote }}
{{- end }}
{{- end }}
{{- end }}

{{/* The nodes' settings that are the same in all pods, by the names of their flags, as YAML. */}}
{{- define "ringdove.settings" -}}
{{- $values := .Values }}
{{- $drain := sub $values.stopping.gracePeriodSeconds (add $values.stopping.waitSeconds 20) }}
{{- if lt $drain 1 }}
{{- fail "stopping.gracePeriodSeconds must exceed stopping.waitSeconds by more than 20" }}
{{- end }}
{{- $own := dict "seed" (printf "%s-nodes:7379" .Release.Name) "replicas" $values.replicas "max-memory" $values.maxMemory }}
{{- $_ := set $own "drain-timeout" (printf "%ds" $drain) }}
{{- if $values.standalone }}{{ $_ := set $own "standalone" true }}{{ end }}
{{- /* The root of a volume may contain "lost+found", so the data directory is a subdirectory. */}}
{{- if $values.persistence.enabled }}{{ $_ := set $own "data" "/var/lib/ringdove/node" }}{{ end }}
{{- $secrets := include "ringdove.secrets" . | fromYaml }}
{{- if $secrets.cluster }}{{ $_ := set $own "secret-file" "/etc/ringdove/cluster/secret" }}{{ end }}
{{- if $secrets.certificates }}{{ $_ := set $own "certs" "/etc/ringdove/certificates" }}{{ end }}
{{- if $secrets.password }}{{ $_ := set $own "require-pass-file" "/etc/ringdove/password/password" }}{{ end }}
{{- if $secrets.users }}{{ $_ := set $own "acl-file" "/etc/ringdove/users/users.acl" }}{{ end }}
{{- range $flag, $value := $values.settings }}{{ $_ := set $own $flag $value }}{{ end }}
{{- range $flag, $value := $own }}
{{- /* Helm reads numbers as floats, and would print large ones with an exponent. */}}
{{ $flag }}: {{ ternary (int64 $value) $value (kindIs "float64" $value) | quote }}
{{- end }}
{{- end }}
