apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-ready
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "bailiwick.labels" . | nindent 4 }}
spec:
  # The name exists only while a pod is ready and not terminating; see stop.sh.
  clusterIP: None
  selector:
    {{- include "bailiwick.selector" . | nindent 4 }}
  ports:
    - name: client
      port: 6379
