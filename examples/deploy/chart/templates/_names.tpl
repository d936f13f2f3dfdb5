{{/* Takes a list of a length and a name. A longer name is cut and ends with a hash, so that different names stay different. */}}
{{- define "ringdove.shorten" -}}
{{- $length := first . }}
{{- $name := last . }}
{{- if le (len $name) $length }}
{{- $name }}
{{- else }}
{{- trunc (sub $length 9 | int) $name }}-{{ sha256sum $name | trunc 8 }}
{{- end }}
{{- end }}

{{/* The name of the application. Helm replaces the name of a chart by its alias, which may be no valid name in Kubernetes. */}}
{{- define "ringdove.application" -}}
{{ .Values.nameOverride | default .Chart.Name | lower | replace "_" "-" }}
{{- end }}

{{/*
The name of the StatefulSet, from which the names of the volumes follow. It must never change in an upgrade.

The chart of 0.3.0 used the name of the release even as a dependency, so a dependency keeps that name if it has a ConfigMap
of that name. A StatefulSet whose name has more than 52 characters cannot create pods.
*/}}
{{- define "ringdove.name" -}}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride }}
{{- else if .Chart.IsRoot }}
{{- .Release.Name }}
{{- else }}
{{- $found := lookup "v1" "ConfigMap" .Release.Namespace .Release.Name }}
{{- $hasHook := dig "data" "stop" "" $found | contains "ringdove leave" }}
{{- $isOfRelease := dig "metadata" "annotations" "meta.helm.sh/release-name" "" $found | eq .Release.Name }}
{{- $isOfAlias := dig "data" "chart" .Chart.Name $found | eq .Chart.Name }}
{{- if and $hasHook $isOfRelease $isOfAlias }}
{{- .Release.Name }}
{{- else }}
{{- include "ringdove.shorten" (list 52 (printf "%s-%s" .Release.Name (include "ringdove.application" .))) }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Prints "own" if the release has a secret and a cluster name of its own by default. Prints "shared" if the chart of 0.3.0 installed
the release, whose default is the secret "ringdove" and no cluster name. The ConfigMap records the answer for later upgrades.
The StatefulSet could not, because it has to be deleted when volumes are added.
*/}}
{{- define "ringdove.defaults" -}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (include "ringdove.name" .) }}
{{- dig "data" "defaults" "shared" . }}
{{- else }}
{{- "own" }}
{{- end }}
{{- end }}

{{/*
Takes a map with the chart's context as `root`, and prints the labels and annotations of an object or a pod. The optional `labels`
and `annotations` take precedence over the common ones. `app` is the only label that selectors use, so no value overrides it.
*/}}
{{- define "ringdove.metadata" -}}
{{- $root := .root }}
{{- $labels := dict "app.kubernetes.io/name" (include "ringdove.application" $root) "app.kubernetes.io/instance" $root.Release.Name }}
{{- /* With these labels on the pods, each new version of the chart would restart them. */}}
{{- if not .isPod }}
{{- $_ := set $labels "app.kubernetes.io/managed-by" $root.Release.Service }}
{{- $_ := set $labels "app.kubernetes.io/version" $root.Chart.AppVersion }}
{{- $_ := set $labels "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_") }}
{{- end }}
{{- $labels = mergeOverwrite $labels (default dict $root.Values.commonLabels) (default dict .labels) -}}
labels:
  {{- set $labels "app" (.app | default (include "ringdove.name" $root)) | toYaml | nindent 2 }}
{{- with mergeOverwrite dict (default dict $root.Values.commonAnnotations) (default dict .annotations) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
