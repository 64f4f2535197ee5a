{{- if hasPrefix "system-" .Values.priorityClassName }}
# Some clusters, such as GKE, allow the system's priority classes only in kube-system and where a quota names them.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ include "quorate.fullname" . }}-priority
  namespace: {{ include "quorate.namespace" . }}
  {{- if eq (include "quorate.gateway" .) "replicas" }}
  annotations:
    {{- merge (include "quorate.kept" . | fromYaml) (.Values.commonAnnotations | default dict) | toYaml | nindent 4 }}
  {{- else }}
  {{- include "quorate.annotations" . }}
  {{- end }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  hard:
    # The quota exists to allow the class, not to limit pods.
    pods: "1000"
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: [{{ .Values.priorityClassName }}]
{{- end }}
