{{/* A Service for other clusters, without its selector. The argument is a dict of name, component, service (its values) and root. */}}
{{- define "quorate.service" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  namespace: {{ include "quorate.namespace" .root }}
  labels:
    {{- include "quorate.labels" .root | nindent 4 }}
    app.kubernetes.io/component: {{ .component }}
    {{- with .service.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with merge (dict) (.service.annotations | default dict) (.root.Values.commonAnnotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .service.type }}
  # Another cluster may prefer the other address family.
  ipFamilyPolicy: {{ .service.ipFamilyPolicy | default "PreferDualStack" }}
  {{- with .service.ipFamilies }}
  ipFamilies: {{ toJson . }}
  {{- end }}
  {{- if ne .service.type "ClusterIP" }}
  {{- with .service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- end }}
  {{- if eq .service.type "LoadBalancer" }}
  {{- with .service.loadBalancerClass }}
  loadBalancerClass: {{ . }}
  {{- end }}
  {{- with .service.loadBalancerIP }}
  loadBalancerIP: {{ . }}
  {{- end }}
  {{- with .service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  ports:
    - name: mesh
      port: 8443
      protocol: TCP
      {{- if ne .service.type "ClusterIP" }}
      {{- with .service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
      {{- end }}
{{- end }}
