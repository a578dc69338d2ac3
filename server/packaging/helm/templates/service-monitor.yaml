{{- if (.Values.metrics).serviceMonitor }}
{{- if not .Values.metrics.port }}
{{- fail "metrics.serviceMonitor: set metrics.port, too" }}
{{- end }}
{{- $login := .Values.metrics.secretName }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "bailiwick.labels" . | nindent 4 }}
    {{- with .Values.metrics.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "bailiwick.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: metrics
      basicAuth:
        username:
          name: {{ $login | default (printf "%s-metrics" .Release.Name) | quote }}
          key: username
        password:
          name: {{ $login | default (include "bailiwick.secretName" .) | quote }}
          key: password
      relabelings:
        - targetLabel: job
          replacement: {{ include "bailiwick.job" . }}
        # A pod keeps its name, but not its address.
        - targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
      {{- with (.Values.tls).secretName }}
      scheme: https
      tlsConfig:
        serverName: {{ $.Release.Name }}.{{ $.Release.Namespace }}.svc
        ca:
          secret:
            name: {{ quote . }}
            key: ca.crt
      {{- end }}
{{- if not $login }}
---
# A ServiceMonitor takes the name of its user only from a Secret.
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-metrics
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "bailiwick.labels" . | nindent 4 }}
stringData:
  username: {{ (.Values.auth).user | default "default" | quote }}
{{- end }}
{{- end }}
