# Each agent has its own volume with copies of backups, which outlives its pod.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: agent
spec:
  replicas: {{ include "quorate.replicas" . }}
  revisionHistoryLimit: 3
  # No client uses the DNS names of single agents.
  serviceName: {{ include "quorate.fullname" . }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "quorate.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      annotations:
        # The agents read their configuration only at their start. Roots of other clusters are reloaded, so they do not count.
        checksum/config: {{ include "quorate.config" . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      labels:
        {{- include "quorate.labels" . | nindent 8 }}
        app.kubernetes.io/component: agent
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "quorate.serviceAccount" . }}
      automountServiceAccountToken: true
      # Kubernetes derives variables such as QUORATE_PORT from Services; the agent would read them as configuration.
      enableServiceLinks: false
      {{- with include "quorate.pullSecrets" . | fromJsonArray }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      terminationGracePeriodSeconds: 30
      {{- /* OnRootMismatch avoids a check of all files in a large volume at each start. */}}
      {{- $ours := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532 "fsGroupChangePolicy" "OnRootMismatch" }}
      {{- $_ := set $ours "seccompProfile" (dict "type" "RuntimeDefault") }}
      {{- if and .Values.assignedIds (not .Values.backups.storage.hostPath) }}{{ $ours = omit $ours "runAsUser" "runAsGroup" "fsGroup" }}{{ end }}
      securityContext:
        {{- mergeOverwrite $ours .Values.podSecurityContext | toYaml | nindent 8 }}
      {{- with .Values.runtimeClassName }}
      runtimeClassName: {{ . }}
      {{- end }}
      {{- with .Values.dnsConfig }}
      dnsConfig:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.hostAliases }}
      hostAliases:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .Values.backups.storage.hostPath }}
      initContainers:
        # The kubelet creates the folder for root, and does not apply fsGroup to it.
        - name: own-folder
          image: {{ include "quorate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [own-folder, /backups, {{ .Values.securityContext.runAsUser | default $ours.runAsUser | int64 | quote }}]
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            runAsNonRoot: false
            runAsUser: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL], add: [CHOWN, FOWNER]}
          volumeMounts:
            - name: backups
              mountPath: /backups
      {{- end }}
      containers:
        - name: agent
          image: {{ include "quorate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # The entry point of the image is the program.
          args: [agent, --config, /etc/quorate/quorate.yaml]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # A later pod can have the same name.
            - name: POD_UID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: QUORATE_ADDRESS
              value: $(POD_IP)
            - name: QUORATE_STATE_DIR
              value: /var/lib/quorate
            # Backups are unpacked here for verification, not in memory.
            - name: TMPDIR
              value: /var/lib/quorate/backups
            {{- if .Values.backups.authorities }}
            # Both are necessary: with only one of them the public authorities would not be trusted.
            - name: SSL_CERT_FILE
              value: /etc/ssl/certs/ca-certificates.crt
            - name: SSL_CERT_DIR
              value: /etc/quorate-authorities
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.backups.credentials }}
          envFrom:
            - secretRef:
                name: {{ . }}
          {{- end }}
          ports:
            - name: mesh
              containerPort: 8443
            - name: http
              containerPort: 8080
          # The probes do not depend on quorum, members or other clusters. A standby replica is ready.
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
          {{- range $key, $value := .Values.securityContext }}{{ $_ := set $context $key $value }}{{ end }}
          securityContext:
            {{- toYaml $context | nindent 12 }}
          volumeMounts:
            - name: config
              mountPath: /etc/quorate
              readOnly: true
            # Not inside /etc/quorate: nothing can be mounted into a read-only folder.
            - name: trust
              mountPath: /etc/quorate-trust
              readOnly: true
            {{- if or .Values.mesh.issuerRef.name .Values.mesh.providedRoots }}
            - name: roots
              mountPath: /etc/quorate-roots
              readOnly: true
            {{- end }}
            - name: state
              mountPath: /var/lib/quorate
            - name: backups
              mountPath: /var/lib/quorate/backups
            {{- if .Values.backups.authorities }}
            - name: authorities
              mountPath: /etc/quorate-authorities
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "quorate.fullname" . }}-config
        - name: trust
          configMap:
            name: {{ include "quorate.fullname" . }}-trust
        {{- if or .Values.mesh.issuerRef.name .Values.mesh.providedRoots }}
        # The pods wait until these Secrets exist.
        - name: roots
          projected:
            defaultMode: 0440
            sources:
              {{- range list "agent" "peer" "client" }}
              - secret:
                  name: {{ include "quorate.fullname" $ }}-{{ . }}-ca
                  items:
                    - {key: tls.crt, path: {{ . }}-ca.crt}
                    - {key: tls.key, path: {{ . }}-ca.key}
              {{- end }}
        {{- end }}
        # In memory, because it contains private keys.
        - name: state
          emptyDir:
            medium: Memory
            sizeLimit: {{ .Values.stateSize }}
        {{- with .Values.backups.authorities }}
        - name: authorities
          configMap:
            name: {{ . }}
        {{- end }}
        {{- with .Values.backups.storage.hostPath }}
        - name: backups
          hostPath:
            path: {{ printf "%s/%s.%s" (trimSuffix "/" .) (include "quorate.namespace" $) $.Release.Name | quote }}
            type: DirectoryOrCreate
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        {{- range $key, $when := dict "topology.kubernetes.io/zone" "ScheduleAnyway" "kubernetes.io/hostname" .Values.spread }}
        - maxSkew: 1
          topologyKey: {{ $key }}
          whenUnsatisfiable: {{ $when }}
          labelSelector:
            matchLabels:
              {{- include "quorate.selectorLabels" $ | nindent 14 }}
          # Each revision is spread separately, so that old pods do not block an update.
          matchLabelKeys: [controller-revision-hash]
        {{- end }}
        {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- $affinity := deepCopy (.Values.affinity | default dict) }}
      {{- if .Values.backups.storage.hostPath }}
      {{- /* The folder belongs to the node, so that whichever agent runs there next finds the backups. */}}
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "quorate.selectorLabels" . | fromYaml)) }}
      {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
      {{- $affinity = mergeOverwrite $affinity (dict "podAntiAffinity" (dict $required (append (dig "podAntiAffinity" $required list $affinity) $term))) }}
      {{- end }}
      {{- with $affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
  {{- if not .Values.backups.storage.hostPath }}
  volumeClaimTemplates:
    - metadata:
        name: backups
        labels:
          {{- include "quorate.selectorLabels" . | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.backups.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.backups.storage.size }}
  {{- end }}
