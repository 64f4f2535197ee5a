{{- if .Values.rbac.create }}
{{- $fullname := include "quorate.fullname" . }}
{{- $clusterwide := include "quorate.clusterwide" . }}
# In the release's own namespace, for every scope: leader election, trust and the mesh Service.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $fullname }}
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
rules:
  # A rule for creation cannot be limited to a name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ $fullname }}]
    verbs: [get, update]
  # The CA roots of this cluster, with their keys
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $fullname }}-site]
    verbs: [get, update]
  # The CA roots of this cluster for others, and those of others that `kubectl quorate mesh connect` copies
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $fullname }}-bundle, {{ $fullname }}-client-roots{{ if (.Values.mesh.discovery).srv }}, {{ $fullname }}-locations{{ end }}]
    verbs: [patch]
  # Standby replicas, which keep copies of backups
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  {{- if eq (include "quorate.gateway" .) "replicas" }}
  # The address of the gateway
  - apiGroups: [""]
    resources: [services]
    resourceNames: [{{ $fullname }}-gateway]
    verbs: [get]
  {{- end }}
  # The endpoint of the mesh Service
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [create]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    resourceNames: [{{ $fullname }}]
    verbs: [patch]
  {{- if .Values.openshift }}
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices/restricted]
    verbs: [create]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $fullname }}
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $fullname }}
subjects:
  - kind: ServiceAccount
    name: {{ include "quorate.serviceAccount" . }}
    namespace: {{ include "quorate.namespace" . }}
{{- /* One template for both: a ClusterRole without a namespace, or a Role in each namespace. */}}
{{- $watch := include "quorate.watch" . | fromJsonArray }}
{{- $kind := ternary "Role" "ClusterRole" (gt (len $watch) 0) }}
{{- $name := printf "%s-federations" (ternary $fullname $clusterwide (gt (len $watch) 0)) }}
{{- range $namespace := $watch | default (list "") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  {{- with $namespace }}
  namespace: {{ . }}
  {{- end }}
  {{- include "quorate.annotations" $ }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
rules:
  {{- include "quorate.rules" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name }}
  {{- with $namespace }}
  namespace: {{ . }}
  {{- end }}
  {{- include "quorate.annotations" $ }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "quorate.serviceAccount" $ }}
    namespace: {{ include "quorate.namespace" $ }}
{{- end }}
{{- if include "quorate.nodes" . }}
---
# To detect drained nodes, and for the addresses of members behind node ports. Without it, annotate the pods of members with
# quorate.dev/prepare-eviction=true before you drain their node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $clusterwide }}-nodes
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  # The node to which the volume of a pending member is bound
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $clusterwide }}-nodes
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $clusterwide }}-nodes
subjects:
  - kind: ServiceAccount
    name: {{ include "quorate.serviceAccount" . }}
    namespace: {{ include "quorate.namespace" . }}
{{- end }}
{{- end }}
