{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "quorate.serviceAccount" . }}
  namespace: {{ include "quorate.namespace" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  {{- with merge (dict) (.Values.serviceAccount.annotations | default dict) (.Values.commonAnnotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
# The pods of the agent request the token explicitly; other pods with this account do not get it by accident.
automountServiceAccountToken: false
{{- end }}
