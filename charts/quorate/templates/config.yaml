apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.fullname" . }}-config
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
data:
  quorate.yaml: |
    {{- include "quorate.config" . | nindent 4 }}
