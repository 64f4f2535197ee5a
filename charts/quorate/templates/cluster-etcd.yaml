{{- $own := .Values.backups.clusterEtcd | default dict }}
{{- if $own.enabled }}
{{- if not (and $own.hostPath $own.endpoint $own.sharePercent $own.nodeLabel $own.metricsPort) }}
{{- fail "backups.clusterEtcd lacks its defaults: use --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- $name := printf "%s-cluster-etcd" (include "quorate.fullname" .) }}
{{- $selector := dict "app.kubernetes.io/name" (printf "%s-cluster-etcd" (include "quorate.name" .)) "app.kubernetes.io/instance" .Release.Name }}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
# Each node backs up its own member, and needs neither the agents nor the API server for that.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: cluster-etcd
spec:
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- mergeOverwrite (include "quorate.labels" . | fromYaml) $selector | toYaml | nindent 8 }}
        app.kubernetes.io/component: cluster-etcd
    spec:
      hostNetwork: true
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with include "quorate.pullSecrets" . | fromJsonArray }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions:
                  - {key: {{ $own.nodeLabel }}, operator: Exists}
      tolerations:
        - operator: Exists
      # Only root may read the key, and with SELinux only this type.
      securityContext:
        runAsUser: 0
        seLinuxOptions: {type: spc_t}
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # No pod can be started when the restore is needed, so the program lies beside the backups.
        - name: program
          image: {{ include "quorate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [install, /node/quorate]
          resources: {{ toJson $own.resources }}
          securityContext: {{ toJson $context }}
          volumeMounts:
            - {name: node, mountPath: /node}
      containers:
        - name: backup
          image: {{ include "quorate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - snapshot
            - keep
            - /node/backups
            - --endpoint={{ $own.endpoint }}
            - --share={{ $own.sharePercent }}
            - --metrics-address=$(HOST_IP)
            - --metrics-port={{ $own.metricsPort }}
            {{- range $flag, $_ := $own.tls }}
            - --{{ $flag }}=/tls/{{ $flag }}
            {{- end }}
            {{- range $own.recipients }}
            - --recipient={{ . }}
            {{- end }}
          env:
            - {name: TMPDIR, value: /node/backups}
            - name: HOST_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
          ports:
            - {name: metrics, containerPort: {{ $own.metricsPort }}}
          resources: {{ toJson $own.resources }}
          securityContext: {{ toJson $context }}
          volumeMounts:
            - {name: node, mountPath: /node}
            {{- range $flag, $_ := $own.tls }}
            - {name: {{ $flag }}, mountPath: /tls/{{ $flag }}, readOnly: true}
            {{- end }}
      volumes:
        - name: node
          hostPath: {path: {{ quote $own.hostPath }}, type: DirectoryOrCreate}
        {{- range $flag, $path := $own.tls }}
        - name: {{ $flag }}
          hostPath: {path: {{ quote $path }}, type: File}
        {{- end }}
{{- if include "quorate.monitored" (dict "word" .Values.monitoring.podMonitor.enabled "kind" "PodMonitor" "root" .) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Values.monitoring.namespace | default (include "quorate.namespace" .) }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    matchNames: [{{ include "quorate.namespace" . }}]
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      {{- include "quorate.scraped" .Values.monitoring.podMonitor | nindent 6 }}
{{- end }}
{{- end }}
