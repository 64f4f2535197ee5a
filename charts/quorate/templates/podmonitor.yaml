{{- if include "quorate.monitored" (dict "word" .Values.monitoring.podMonitor.enabled "kind" "PodMonitor" "root" .) }}
# The metrics of each etcd, in all namespaces with federations.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "quorate.fullname" . }}-members
  namespace: {{ .Values.monitoring.namespace | default (include "quorate.namespace" .) }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    {{- with include "quorate.watch" . | fromJsonArray }}
    matchNames: {{ . | toJson }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: etcd
      app.kubernetes.io/managed-by: quorate
  podTargetLabels: [quorate.dev/federation, quorate.dev/member]
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      {{- include "quorate.scraped" .Values.monitoring.podMonitor | nindent 6 }}
{{- end }}
