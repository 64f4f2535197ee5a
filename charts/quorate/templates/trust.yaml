{{- $bundles := dict }}
{{- range include "quorate.peers" . | fromJsonArray }}
{{- if .bundle }}
{{- $_ := set $bundles (printf "%s.json" .name) (toJson .bundle) }}
{{- end }}
{{- end }}
# The CA roots of other clusters that are in the values. The agents reload these files, so a new root needs no restart. It exists
# even if it is empty, because the pods mount it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.fullname" . }}-trust
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
data:
  {{- toYaml $bundles | nindent 2 }}
