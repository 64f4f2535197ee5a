{{- if eq (include "quorate.gateway" .) "routes" }}
{{- $name := include "quorate.fullname" . }}
{{- $parent := .Values.mesh.gateway.parentRef }}
# The route to the active agent. That creates the routes to the members.
apiVersion: gateway.networking.k8s.io/{{ .Values.mesh.gateway.routeVersion }}
kind: TLSRoute
metadata:
  name: {{ $name }}
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" $ }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
spec:
  parentRefs: [{{ toJson $parent }}]
  hostnames: [{{ include "quorate.agentName" . }}]
  rules:
    - backendRefs: [{name: {{ $name }}, port: 8443}]
{{- if .Values.rbac.create }}
{{- $role := printf "%s-address" (include "quorate.clusterwide" .) }}
---
# The agent reads the address of the gateway.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $role }}
  namespace: {{ $parent.namespace }}
  {{- include "quorate.annotations" $ }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
rules:
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gateways]
    resourceNames: [{{ $parent.name }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $role }}
  namespace: {{ $parent.namespace }}
  {{- include "quorate.annotations" $ }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "quorate.serviceAccount" . }}, namespace: {{ include "quorate.namespace" . }}}
{{- end }}
{{- end }}
