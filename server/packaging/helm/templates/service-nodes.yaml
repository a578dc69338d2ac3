apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "bailiwick.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # Nodes have to find each other before they can be ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "bailiwick.selector" . | nindent 4 }}
  ports:
    - name: client
      port: 6379
    - name: peer
      port: 7379
    {{- with (.Values.metrics).port }}
    - name: metrics
      port: {{ int . }}
    {{- end }}
