{{- if include "quorate.monitored" (dict "word" .Values.monitoring.serviceMonitor.enabled "kind" "ServiceMonitor" "root" .) }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "quorate.fullname" . }}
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
      {{- include "quorate.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: http
      path: /metrics
      {{- include "quorate.scraped" .Values.monitoring.serviceMonitor | nindent 6 }}
{{- end }}
