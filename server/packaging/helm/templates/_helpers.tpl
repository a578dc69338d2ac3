{{- define "bailiwick.selector" -}}
app.kubernetes.io/name: bailiwick
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "bailiwick.labels" -}}
{{ include "bailiwick.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/*
A value that is meant as text, as it was written. Helm reads each number in a file of values as a
float, which prints 1234567 as 1.234567e+06, and has lost the last digits of a long number. It has
also lost the zero of 1.10, which cannot be told from 1.1.
*/}}
{{- define "bailiwick.text" -}}
{{- if not (kindIs "float64" .) }}
{{- . }}
{{- else if regexMatch "^-?[0-9.]{1,15}$" (toJson .) }}
{{- toJson . }}
{{- else }}
{{- fail (printf "a value is read as the number %v, which may not be what was written; put it in quotes" .) }}
{{- end }}
{{- end }}

{{- define "bailiwick.image" -}}
{{ required "image.repository: say where you have pushed the image" .Values.image.repository }}:{{ include "bailiwick.text" (.Values.image.tag | default .Chart.AppVersion) }}
{{- end }}

{{- define "bailiwick.hostSuffix" -}}
.{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "bailiwick.secretName" -}}
{{ .Values.secretName | default .Release.Name }}
{{- end }}

{{/*
`helm upgrade --reuse-values` takes no defaults from a newer chart, so each table that an earlier
chart lacks is read as (.Values.table).key, which allows it to be missing.
*/}}
{{- define "bailiwick.serviceAccountName" -}}
{{ (.Values.serviceAccount).name | default (ternary .Release.Name "default" (not (not (.Values.serviceAccount).create))) }}
{{- end }}

{{/* The environment with which probes and hooks log in. */}}
{{- define "bailiwick.login" -}}
- name: REDISCLI_AUTH
  valueFrom:
    secretKeyRef:
      name: {{ include "bailiwick.secretName" . | quote }}
      key: password
{{- with (.Values.auth).user }}
- name: BAILIWICK_USER
  value: {{ quote . }}
{{- end }}
{{- end }}

{{/* The label `job` of the metrics. */}}
{{- define "bailiwick.job" -}}
{{ .Release.Namespace }}/{{ .Release.Name }}
{{- end }}

{{/* The variables of the scripts. Without replicas, so that scaling restarts no pod. */}}
{{- define "bailiwick.pods" -}}
{{- $region := include "bailiwick.text" .Values.region }}
{{- $zones := list }}
{{- range .Values.zones }}
{{- $zones = append $zones (include "bailiwick.text" .) }}
{{- end }}
{{- range append $zones $region }}
{{- if not (regexMatch "^[A-Za-z0-9._-]{1,64}$" .) }}
{{- fail (printf "region, zones: '%v' is not 1 to 64 letters, digits, '-', '_' or '.'" .) }}
{{- end }}
{{- end -}}
founders={{ int .Values.founders }}
region={{ $region }}
zones={{ join " " $zones | squote }}
host_prefix={{ .Release.Name }}-
host_suffix={{ include "bailiwick.hostSuffix" . }}
bind=0.0.0.0
client_port=6379
peer_port=7379
{{- if (.Values.tls).secretName }}
ca_file=/etc/bailiwick-tls/ca.crt
{{- end }}
{{- end }}

{{/* Numbers, strings and lists of them are the same in JSON and TOML. */}}
{{- define "bailiwick.toml" -}}
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}

{{/* The keys of a group or a prefix, whose names may look like numbers. */}}
{{- define "bailiwick.table" -}}
{{- $table := deepCopy . }}
{{- range $key, $value := pick . "name" "prefix" "group" }}
{{- $_ := set $table $key (include "bailiwick.text" $value) }}
{{- end }}
{{- include "bailiwick.toml" $table }}
{{- end }}

{{- define "bailiwick.settings" -}}
{{- range list "requirepass" "port" "bind" "unixsocket" "data" "dir" "join" "found" "zone" }}
{{- if hasKey $.Values.settings . }}
{{- fail (printf "settings.%s: the chart sets this; leave it out" .) }}
{{- end }}
{{- end }}
{{- $own := dict }}
{{- with .Values.clientView }}
{{- $_ := set $own "client-view" . }}
{{- end }}
{{- with (.Values.metrics).port }}
{{- $_ := set $own "http-port" (int .) }}
{{- end }}
{{- if (.Values.tls).secretName }}
{{- $_ := merge $own (dict "tls-port" 6379 "tls-auth-clients" "no" "tls-cert-file" "/etc/bailiwick-tls/tls.crt" "tls-key-file" "/etc/bailiwick-tls/tls.key") }}
{{- end }}
{{- range append (keys $own) (ternary "aclfile" "" (not (not (.Values.auth).user))) }}
{{- if hasKey $.Values.settings . }}
{{- fail (printf "settings.%s: the chart sets this from auth, clientView, metrics or tls; leave it out" .) }}
{{- end }}
{{- end -}}
# The chart's value `settings`.
{{- include "bailiwick.toml" .Values.settings }}
{{- include "bailiwick.toml" $own }}
{{- end }}

{{- define "bailiwick.cluster" -}}
{{- $name := .Release.Name -}}
{{- $region := include "bailiwick.text" .Values.region }}
{{- $isRunning := gt (int .Values.replicas) 0 }}
{{- if and $isRunning (lt (int .Values.replicas) (int .Values.founders)) }}
{{- fail "replicas: the founders have to stay; a new cluster can have fewer founders" }}
{{- end -}}
cluster = {{ toJson $name }}
{{- range until (int .Values.founders) }}
{{- $host := printf "%s-%d%s" $name . (include "bailiwick.hostSuffix" $) }}
[[node]]
id = {{ add1 . }}
region = {{ quote $region }}
client = "0.0.0.0:6379"
peer = "0.0.0.0:7379"
announce = { client = "{{ $host }}:6379", peer = "{{ $host }}:7379" }
{{- end }}
{{- range $at, $_ := .Values.groups }}
{{- range .nodes }}
{{- if gt (int .) (int $.Values.founders) }}
{{- fail (printf "groups: there is no node %v among the founders; use members in place of nodes" .) }}
{{- end }}
{{- end }}
{{- if and $isRunning (gt (int .members) (int $.Values.replicas)) }}
{{- fail (printf "groups: %v cannot have %v members; lower that, or raise replicas" .name .members) }}
{{- end }}
[[group]]
{{- include "bailiwick.table" (omit . "members") }}
{{- /* The first members of the root group must not depend on a value that may change. */}}
{{- if and .members (not .nodes) (or (eq $at 0) (gt (int .members) (int $.Values.founders))) }}
nodes = {{ untilStep 1 (int (add1 (min 3 $.Values.founders))) 1 | toJson }}
{{- end }}
{{- with .members }}
regions = ["{{ $region }}:{{ int . }}"]
{{- end }}
{{- end }}
{{- range .Values.prefixes }}
[[prefix]]
{{- include "bailiwick.table" . }}
{{- end }}
{{- end }}
