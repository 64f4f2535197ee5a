# Leads other clusters to the active agent. It has no selector: the agent that holds the Lease writes its own address into the
# EndpointSlice of the same name, and standby replicas get no connections.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: mesh
    {{- with .Values.mesh.service.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with merge (dict) (.Values.mesh.service.annotations | default dict) (.Values.commonAnnotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.mesh.service.type }}
  # Another cluster may prefer the other address family.
  ipFamilyPolicy: {{ .Values.mesh.service.ipFamilyPolicy }}
  {{- with .Values.mesh.service.ipFamilies }}
  ipFamilies: {{ toJson . }}
  {{- end }}
  {{- if ne .Values.mesh.service.type "ClusterIP" }}
  {{- with .Values.mesh.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- end }}
  {{- if eq .Values.mesh.service.type "LoadBalancer" }}
  {{- with .Values.mesh.service.loadBalancerClass }}
  loadBalancerClass: {{ . }}
  {{- end }}
  {{- with .Values.mesh.service.loadBalancerIP }}
  loadBalancerIP: {{ . }}
  {{- end }}
  {{- with .Values.mesh.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  ports:
    - name: mesh
      port: 8443
      protocol: TCP
      {{- if ne .Values.mesh.service.type "ClusterIP" }}
      {{- with .Values.mesh.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
      {{- end }}
