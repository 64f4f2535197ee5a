{{- if and .Values.gardener.seed .Values.namespaceOverride }}
# gardenlet deletes the namespace of an extension with its installation. This one has the CA roots, and stays.
apiVersion: v1
kind: Namespace
metadata:
  name: {{ .Values.namespaceOverride }}
  annotations:
    resources.gardener.cloud/keep-object: "true"
{{- end }}
