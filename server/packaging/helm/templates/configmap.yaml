apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "bailiwick.labels" . | nindent 4 }}
data:
  cluster.toml: |
    {{- include "bailiwick.cluster" . | nindent 4 }}
  bailiwick.toml: |
    {{- include "bailiwick.settings" . | nindent 4 }}
  pods.sh: |
    {{- include "bailiwick.pods" . | nindent 4 }}
  start.sh: |
    {{- .Files.Get "start.sh" | nindent 4 }}
  stop.sh: |
    {{- .Files.Get "stop.sh" | nindent 4 }}
