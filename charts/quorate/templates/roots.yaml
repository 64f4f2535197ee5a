{{- if .Values.mesh.issuerRef.name }}
{{- range list "agent" "peer" "client" }}
---
# A CA root of this cluster. The agents read it once: a changed root needs every other cluster, so it is never replaced
# automatically, and the certificate is valid for ten years.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "quorate.fullname" $ }}-{{ . }}-ca
  namespace: {{ include "quorate.namespace" $ }}
  {{- include "quorate.annotations" $ }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
spec:
  isCA: true
  commonName: quorate {{ . }} root of {{ include "quorate.site" $ }}
  secretName: {{ include "quorate.fullname" $ }}-{{ . }}-ca
  duration: 87600h
  usages: [cert sign, crl sign]
  privateKey:
    algorithm: ECDSA
    size: 256
    encoding: PKCS8
    rotationPolicy: Never
  issuerRef:
    {{- toYaml $.Values.mesh.issuerRef | nindent 4 }}
{{- end }}
{{- end }}
