{{- if gt (include "quorate.replicas" . | int) 1 }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  minAvailable: 1
  # Agents that are not ready must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "quorate.selectorLabels" . | nindent 6 }}
{{- end }}
