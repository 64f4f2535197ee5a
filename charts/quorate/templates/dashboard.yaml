{{- if include "quorate.monitored" (dict "word" .Values.monitoring.dashboard.enabled "kind" "ServiceMonitor" "root" .) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.fullname" . }}-dashboard
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.monitoring.dashboard.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  quorate.json: |
    {{- .Files.Get "files/dashboard.json" | trim | nindent 4 }}
{{- end }}
