{{- if (.Values.metrics).prometheusRule }}
{{- if not .Values.metrics.serviceMonitor }}
{{- fail "metrics.prometheusRule: set metrics.serviceMonitor, too, whose job the rules watch" }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "bailiwick.labels" . | nindent 4 }}
    {{- with .Values.metrics.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $rules := .Files.Get "alerts.yml" | replace `job!=""` (printf "job=%q" (include "bailiwick.job" .)) }}
  {{- /* An alert about absent series has none from which it could take the namespace. */}}
  {{- $rules | replace "labels: {" (printf "labels: {namespace: %q, " .Release.Namespace) | fromYaml | toYaml | nindent 2 }}
{{- end }}
