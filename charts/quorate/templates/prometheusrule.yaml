{{- if include "quorate.monitored" (dict "word" .Values.monitoring.prometheusRule.enabled "kind" "PrometheusRule" "root" .) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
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
  {{- .Files.Get "files/alerts.yaml" | replace "RUNBOOKS" (trimSuffix "/" .Values.monitoring.prometheusRule.runbookBase) | trim | nindent 2 }}
  {{- if .Values.monitoring.prometheusRule.etcdbr }}
    {{- (fromYaml (.Files.Get "files/etcdbr.yaml")).groups | toYaml | nindent 4 }}
  {{- end }}
{{- end }}
