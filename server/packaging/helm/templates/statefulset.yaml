apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "bailiwick.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ int .Values.replicas }}
  # A new cluster begins when all nodes have met, so no pod may wait for another to be ready.
  podManagementPolicy: Parallel
  # Clusters that know maxUnavailable stop no pod while another is not ready. Others do, and then the
  # preStop hook waits.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 1
  # Time for clients to find a node again before an upgrade stops the next one.
  minReadySeconds: 15
  selector:
    matchLabels:
      {{- include "bailiwick.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "bailiwick.labels" . | nindent 8 }}
      annotations:
        # Groups and prefixes are left out: a running cluster does not take them from its file.
        checksum/config: {{ list (include "bailiwick.settings" .) (include "bailiwick.pods" .) (.Files.Get "start.sh") | toJson | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "bailiwick.serviceAccountName" . | quote }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.terminationGracePeriodSeconds .Values.majorityWaitSeconds }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "bailiwick.selector" . | nindent 20 }}
        {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "bailiwick.selector" . | nindent 14 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: bailiwick
          image: {{ include "bailiwick.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [sh, /etc/bailiwick/start.sh]
          workingDir: /var/lib/bailiwick
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Kubernetes copies this label from the pod's node from version 1.35 on. Empty without it.
            - name: POD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- include "bailiwick.login" . | nindent 12 }}
            {{- if (.Values.auth).user }}
            - name: OLD_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ include "bailiwick.secretName" . | quote }}
                  key: old-password
                  optional: true
            {{- end }}
            - name: BAILIWICK_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ include "bailiwick.secretName" . | quote }}
                  key: cluster-secret
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          envFrom: {{ toJson (.Values.envFrom | default list) }}
          ports:
            - name: client
              containerPort: 6379
            - name: peer
              containerPort: 7379
            {{- with (.Values.metrics).port }}
            - name: http
              containerPort: {{ int . }}
            {{- end }}
          lifecycle:
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - sh /etc/bailiwick/stop.sh {{ int .Values.majorityWaitSeconds }} {{ .Release.Name }}-ready
          readinessProbe:
            exec:
              command: [bailiwick-health]
            periodSeconds: 5
            timeoutSeconds: 10
          # Any reply will do: a restart does not help a node that loads, waits, or refuses a password.
          livenessProbe:
            exec:
              command: [redis-cli, -s, /tmp/bailiwick.sock, PING]
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
            terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/bailiwick
            - name: config
              mountPath: /etc/bailiwick
            - name: tmp
              mountPath: /tmp
            {{- if (.Values.tls).secretName }}
            - name: bailiwick-tls
              mountPath: /etc/bailiwick-tls
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ .Release.Name }}
        - name: tmp
          emptyDir: {{ toJson (.Values.tmp | default (dict "medium" "Memory")) }}
        {{- with (.Values.tls).secretName }}
        - name: bailiwick-tls
          secret:
            secretName: {{ quote . }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ include "bailiwick.text" .Values.storage.size }}
