apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-scale
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "bailiwick.labels" . | nindent 4 }}
  annotations:
    # If it fails, Helm changes nothing, and its log stays until the next attempt.
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      # Not the labels of nodes, which the Services and the disruption budget select.
      labels:
        app.kubernetes.io/name: bailiwick-scale
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: scale
          image: {{ include "bailiwick.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # The ConfigMap is still that of the previous revision, so the script comes along.
          command:
            - sh
            - -c
            - |
              {{- include "bailiwick.pods" . | nindent 14 }}
              {{- .Files.Get "scale.sh" | nindent 14 }}
            - scale.sh
            - {{ int .Values.replicas | quote }}
            - {{ int .Values.drainSeconds | quote }}
            {{- range .Values.groups }}
            {{- if .members }}
            - {{ printf "%s:%d" (include "bailiwick.text" .name) (int .members) | quote }}
            {{- end }}
            {{- end }}
          env:
            {{- include "bailiwick.login" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          {{- with (.Values.tls).secretName }}
          volumeMounts:
            - name: tls
              mountPath: /etc/bailiwick-tls
      volumes:
        - name: tls
          secret:
            secretName: {{ quote . }}
            items: [{key: ca.crt, path: ca.crt}]
          {{- end }}
