{{- define "quorate.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 50 | trimSuffix "-" }}
{{- end }}

{{- define "quorate.namespace" -}}
{{- .Values.namespaceOverride | default .Release.Namespace }}
{{- end }}

{{/* The name of this cluster. One that gardenlet supplies is shortened to fit into the names of members. */}}
{{- define "quorate.site" -}}
{{- $seed := (.Values.gardener.seed).name | default "" }}
{{- if gt (len $seed) 38 }}{{ $seed = printf "%s-%s" (trunc 29 $seed) (sha256sum $seed | trunc 8) }}{{ end }}
{{- $seed | default .Values.cluster.name }}
{{- end }}

{{/* "true" if the agent applies the recommendations of VerticalPodAutoscalers. */}}
{{- define "quorate.verticalAutoscaling" -}}
{{- $word := toString .Values.members.verticalAutoscaling }}
{{- $found := or .Values.gardener.enabled (.Capabilities.APIVersions.Has "autoscaling.k8s.io/v1") }}
{{- if or (eq $word "true") (and (eq $word "auto") $found) }}
{{- "true" }}
{{- end }}
{{- end }}

{{/* The name of all objects in the release's namespace, with room for suffixes (-metrics, -federations). */}}
{{- define "quorate.fullname" -}}
{{- if .Values.fullnameOverride }}
{{- .Values.fullnameOverride }}
{{- else if contains (include "quorate.name" .) .Release.Name }}
{{- .Release.Name | trunc 50 | trimSuffix "-" }}
{{- else }}
{{- printf "%s-%s" .Release.Name (include "quorate.name" .) | trunc 50 | trimSuffix "-" }}
{{- end }}
{{- end }}

{{/* The name of cluster-scoped objects: unique for each namespace, so that releases of one name do not collide. */}}
{{- define "quorate.clusterwide" -}}
{{- printf "%s-%s" (include "quorate.namespace" .) (include "quorate.fullname" .) }}
{{- end }}

{{- define "quorate.selectorLabels" -}}
app.kubernetes.io/name: {{ include "quorate.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "quorate.labels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{ include "quorate.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/part-of: quorate
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The field `annotations` of an object that has none of its own. */}}
{{- define "quorate.annotations" -}}
{{- with .Values.commonAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{/* The annotations of the gateway, as YAML. It outlives its release, because raft between the clusters needs it. */}}
{{- define "quorate.kept" -}}
helm.sh/resource-policy: keep
{{- if .Values.gardener.enabled }}
resources.gardener.cloud/keep-object: "true"
{{- end }}
{{- end }}

{{- define "quorate.serviceAccount" -}}
{{- if .Values.serviceAccount.create }}
{{- default (include "quorate.fullname" .) .Values.serviceAccount.name }}
{{- else }}
{{- default "default" .Values.serviceAccount.name }}
{{- end }}
{{- end }}

{{/* The image with the registry of an umbrella chart. The first part of a name is a registry if it has a dot or a port. */}}
{{- define "quorate.mirrored" -}}
{{- $image := .image }}
{{- with (.root.Values.global).imageRegistry }}
{{- $image = printf "%s/%s" . (regexReplaceAll "^[^/]*[.:][^/]*/" $image "") }}
{{- end }}
{{- $image }}
{{- end }}

{{- define "quorate.image" -}}
{{- $repository := include "quorate.mirrored" (dict "image" .Values.image.repository "root" .) }}
{{- if .Values.image.digest }}
{{- printf "%s@%s" $repository .Values.image.digest }}
{{- else }}
{{- printf "%s:%s" $repository (default .Chart.AppVersion .Values.image.tag) }}
{{- end }}
{{- end }}

{{/* Names of pull Secrets, as a JSON list, also from an umbrella chart, which contains names or objects with a name. */}}
{{- define "quorate.pullSecrets" -}}
{{- $names := .Values.image.pullSecrets }}
{{- range (.Values.global).imagePullSecrets }}
{{- $names = append $names (kindIs "map" . | ternary (get . "name") .) }}
{{- end }}
{{- $names | uniq | toJson }}
{{- end }}

{{/* Scrape settings of ServiceMonitor and PodMonitor. */}}
{{- define "quorate.scraped" -}}
interval: {{ .interval }}
{{- with .scrapeTimeout }}
scrapeTimeout: {{ . }}
{{- end }}
{{- if .honorLabels }}
honorLabels: true
{{- end }}
{{- with .relabelings }}
relabelings:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .metricRelabelings }}
metricRelabelings:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The entries of mesh.peers for other clusters, as a JSON list. */}}
{{- define "quorate.peers" -}}
{{- $others := list }}
{{- range .Values.mesh.peers }}{{ if ne .name (include "quorate.site" $) }}{{ $others = append $others . }}{{ end }}{{ end }}
{{- $others | toJson }}
{{- end }}

{{/* The gateway of this cluster: "replicas", "routes" or none. Values that `helm upgrade --reuse-values` has kept may lack the section. */}}
{{- define "quorate.gateway" -}}
{{- $others := or (include "quorate.peers" . | fromJsonArray) (.Values.mesh.discovery).srv }}
{{- if or (.Values.mesh.gateway).enabled (and $others (eq .Values.mesh.exposure.mode "Gateway")) }}
{{- $_ := required "mesh.gateway has no defaults: use --reset-then-reuse-values instead of --reuse-values" (.Values.mesh.gateway).routeVersion }}
{{- ternary "replicas" "routes" (empty .Values.mesh.gateway.parentRef) }}
{{- end }}
{{- end }}

{{/* The name differs from that of the agents, whose selectors would otherwise match these pods too. */}}
{{- define "quorate.gatewaySelector" -}}
app.kubernetes.io/name: {{ include "quorate.name" . }}-gateway
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* The name by which other agents ask for this one (src/link/transport/dial.rs). */}}
{{- define "quorate.agentName" -}}
agent.{{ include "quorate.site" . }}.{{ .Values.mesh.trustDomain }}
{{- end }}

{{/* With fewer than two other clusters two standby replicas keep copies of backups. */}}
{{- define "quorate.replicas" -}}
{{- if kindIs "invalid" .Values.replicas }}
{{- ternary 2 3 (gt (include "quorate.peers" . | fromJsonArray | len) 1) }}
{{- else }}
{{- int .Values.replicas }}
{{- end }}
{{- end }}

{{/* The namespaces in which FederatedEtcds are served, as a JSON list; empty = all. */}}
{{- define "quorate.watch" -}}
{{- if eq .Values.scope "Namespace" }}
{{- list (include "quorate.namespace" .) | toJson }}
{{- else if eq .Values.scope "Namespaces" }}
{{- .Values.namespaces | toJson }}
{{- else }}
{{- list | toJson }}
{{- end }}
{{- end }}

{{/* "true" if `word` is true, or if it is auto and the cluster has the API `kind`. The argument is a dict of word, kind and root. */}}
{{- define "quorate.monitored" -}}
{{- $found := .root.Capabilities.APIVersions.Has (printf "monitoring.coreos.com/v1/%s" .kind) }}
{{- if or (eq (toString .word) "true") (and (eq (toString .word) "auto") $found) }}
{{- "true" }}
{{- end }}
{{- end }}

{{/* The agent's configuration, quorate.yaml (docs/reference/config.md). Its address comes from the environment. */}}
{{- define "quorate.config" -}}
site: {{ include "quorate.site" . | quote }}
{{- with .Values.cluster.region }}
region: {{ . | quote }}
{{- end }}
zones: {{ .Values.cluster.zones | default (list .Values.cluster.zone) | toJson }}
trustDomain: {{ .Values.mesh.trustDomain | quote }}
mesh: {{ .Values.mesh.id | quote }}
{{- $discovery := (.Values.mesh.discovery).srv }}
{{- if $discovery }}
discovery: {{ toJson .Values.mesh.discovery }}
{{- end }}
{{- $listed := list }}
{{- range include "quorate.peers" . | fromJsonArray }}{{ if or .endpoint (not $discovery) }}{{ $listed = append $listed . }}{{ end }}{{ end }}
{{- with $listed }}
peers:
  {{- range . }}
  - site: {{ .name | quote }}
    {{- /* Without an endpoint: the Service that `kubectl quorate mesh connect` creates (src/cli/cmd/mesh/connect/address.rs). */}}
    endpoint: {{ .endpoint | default (printf "%s-peer-%s.%s.svc:8443" (include "quorate.fullname" $) .name (include "quorate.namespace" $)) | quote }}
    {{- with .alternatives }}
    alternatives: {{ toJson . }}
    {{- end }}
    {{- if .machine }}
    machine: true
    {{- end }}
  {{- end }}
{{- end }}
{{- with .Values.mesh.peerCIDRs }}
peerCIDRs: {{ . | toJson }}
{{- end }}
logLevel: {{ .Values.logLevel | quote }}
{{- with .Values.keepDeletedBackups }}
keepDeletedBackups: {{ . | quote }}
{{- end }}
{{- with .Values.rollouts }}
rollouts: {{ . | toJson }}
{{- end }}
{{- with .Values.placementAfter }}
placementAfter: {{ . | quote }}
{{- end }}
kubernetes:
  namespace: {{ include "quorate.namespace" . | quote }}
  {{- with include "quorate.watch" . | fromJsonArray }}
  watch: {{ . | toJson }}
  {{- end }}
  service: {{ include "quorate.fullname" . | quote }}
  image: {{ include "quorate.image" . | quote }}
  pullPolicy: {{ .Values.image.pullPolicy }}
  {{- with include "quorate.pullSecrets" . | fromJsonArray }}
  pullSecrets: {{ . | toJson }}
  {{- end }}
  etcdImages:
    {{- range $version, $image := .Values.members.etcdImages }}
    {{ $version | quote }}: {{ include "quorate.mirrored" (dict "image" $image "root" $) | quote }}
    {{- end }}
  storage:
    {{- with .Values.members.storage.class }}
    class: {{ . | quote }}
    {{- end }}
    size: {{ .Values.members.storage.size | quote }}
    {{- range $name, $value := pick .Values.members.storage "labels" "annotations" "volumeAttributesClassName" }}
    {{- with $value }}
    {{ $name }}: {{ . | toJson }}
    {{- end }}
    {{- end }}
  {{- range $field := list "resources" "restoreResources" }}
  {{- with get $.Values.members $field }}
  {{ $field }}:
    {{- range $kind, $amounts := . }}
    {{ $kind }}:
      {{- range $name, $amount := $amounts }}
      {{ $name | quote }}: {{ $amount | quote }}
      {{- else }} {}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- end }}
  {{- with include "quorate.pods" .Values.members | fromJson }}
  pods: {{ . | toJson }}
  {{- end }}
  {{- with include "quorate.clientService" .Values.members.clientService | fromJson }}
  clientService: {{ . | toJson }}
  {{- end }}
  exposure:
    mode: {{ .Values.mesh.exposure.mode }}
    {{- with .Values.mesh.exposure.address }}
    address: {{ . | quote }}
    {{- end }}
    {{- with .Values.mesh.exposure.clients }}
    clients: {{ . }}
    {{- end }}
    {{- with .Values.mesh.exposure.loadBalancerClass }}
    loadBalancerClass: {{ . | quote }}
    {{- end }}
    {{- with .Values.mesh.exposure.annotations }}
    annotations:
      {{- range $name, $value := . }}
      {{ $name | quote }}: {{ $value | quote }}
      {{- end }}
    {{- end }}
    {{- if and (eq (toString .Values.mesh.exposure.externalTrafficPolicy) "Local") (ne .Values.mesh.exposure.mode "LoadBalancerPerMember") }}
    {{- fail "mesh.exposure.externalTrafficPolicy: Local requires mode LoadBalancerPerMember: nodes without the member drop its traffic" }}
    {{- end }}
    {{- range $name, $value := pick .Values.mesh.exposure "labels" "loadBalancerSourceRanges" "externalTrafficPolicy" }}
    {{- with $value }}
    {{ $name }}: {{ . | toJson }}
    {{- end }}
    {{- end }}
    {{- with include "quorate.gateway" . }}
    gateway: {{ ternary (pick $.Values.mesh.gateway "parentRef" "routeVersion") dict (eq . "routes") | toJson }}
    {{- end }}
  nodes: {{ include "quorate.nodes" . | default false }}
  {{- if ne (.Values.members.replaceStrandedAfter | default "10m") "10m" }}
  replaceStrandedAfter: {{ .Values.members.replaceStrandedAfter | quote }}
  {{- end }}
  {{- if .Values.members.autoscaling }}
  autoscaling: true
  {{- end }}
  {{- if include "quorate.verticalAutoscaling" . }}
  verticalAutoscaling: true
  {{- end }}
  {{- if .Values.assignedIds }}
  assignedIds: true
  {{- end }}
  trust: /etc/quorate-trust
  {{- if or .Values.mesh.issuerRef.name .Values.mesh.providedRoots }}
  roots: /etc/quorate-roots
  {{- end }}
  {{- if .Values.members.networkPolicy }}
  networkPolicy: true
  {{- end }}
  {{- if kindIs "slice" .Values.backups.sharedStores }}
  sharedStores: {{ toJson .Values.backups.sharedStores }}
  {{- end }}
  {{- if .Values.backups.endpoints }}
  backupEndpoints: true
  {{- end }}
  {{- if .Values.gardener.enabled }}
  gardener:
    namespaceLabel: {{ .Values.gardener.namespaceLabel | quote }}
    {{- with .Values.gardener.etcdVersion }}
    etcdVersion: {{ quote . }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* The settings of the members' pods that have a value, as JSON. */}}
{{- define "quorate.pods" -}}
{{- $given := dict }}
{{- range $name, $value := pick . "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" "priorityClassName" "runtimeClassName" "serviceAccountName" "extraEnv" }}
{{- if $value }}{{ $_ := set $given $name $value }}{{ end }}
{{- end }}
{{- range .extraEnv }}
{{- if regexMatch "^(ETCD|QUORATE)_" .name }}
{{- fail (printf "members.extraEnv: %s is not allowed: ETCD_* and QUORATE_* would change settings that quorate manages" .name) }}
{{- end }}
{{- end }}
{{- with .podSecurityContext }}{{ $_ := set $given "securityContext" . }}{{ end }}
{{- with .podLabels }}{{ $_ := set $given "labels" . }}{{ end }}
{{- with .podAnnotations }}{{ $_ := set $given "annotations" . }}{{ end }}
{{- $given | toJson }}
{{- end }}

{{/* The same for the client Service. */}}
{{- define "quorate.clientService" -}}
{{- $given := dict }}
{{- range $name, $value := . }}
{{- if and $value (ne (toString $value) "ClusterIP") }}{{ $_ := set $given $name $value }}{{ end }}
{{- end }}
{{- $given | toJson }}
{{- end }}

{{/* "true" if the agent may read nodes: for the addresses of members behind node ports, and to detect drained nodes. */}}
{{- define "quorate.nodes" -}}
{{- if or (eq .Values.mesh.exposure.mode "NodePort") (eq (toString ((.Values.mesh.gateway).service).type) "NodePort") (ne .Values.scope "Namespace") }}
{{- "true" }}
{{- end }}
{{- end }}

{{/*
The agent's permissions for FederatedEtcds: one list, for a Role in each namespace or for one ClusterRole. No wildcards,
and nothing that the agent does not use: `make e2e-kubernetes` compares both with the API server's audit log.
*/}}
{{- define "quorate.rules" -}}
- apiGroups: [quorate.dev]
  resources: [federatedetcds]
  # patch: the finalizer
  verbs: [get, list, watch, patch]
- apiGroups: [quorate.dev]
  resources: [federatedetcds/status]
  verbs: [patch]
- apiGroups: [quorate.dev]
  resources: [etcdsnapshots, etcdusers]
  verbs: [list, watch]
- apiGroups: [quorate.dev]
  resources: [etcdsnapshots/status, etcdusers/status]
  verbs: [patch]
{{- if .Values.openshift }}
# The agents of earlier versions write owner references that block a deletion (OwnerReferencesPermissionEnforcement).
- apiGroups: [quorate.dev]
  resources: [federatedetcds/finalizers]
  verbs: [update]
{{- end }}
{{- if .Values.gardener.enabled }}
- apiGroups: [quorate.dev]
  resources: [federatedetcds]
  # delete: an adoption is aborted
  verbs: [create, delete]
- apiGroups: [druid.gardener.cloud]
  resources: [etcds]
  # patch: finalizers, and the annotation with which gardenlet requests a reconcile
  verbs: [list, watch, patch]
- apiGroups: [druid.gardener.cloud]
  resources: [etcdcopybackupstasks]
  verbs: [list, watch]
- apiGroups: [druid.gardener.cloud]
  resources: [etcds/status, etcdcopybackupstasks/status]
  verbs: [patch]
- apiGroups: [extensions.gardener.cloud]
  resources: [extensions]
  # patch: the annotation with which gardenlet requests an operation
  verbs: [list, watch, patch]
- apiGroups: [extensions.gardener.cloud]
  resources: [extensions/status]
  verbs: [patch]
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [create, patch]
{{- end }}
{{- if include "quorate.verticalAutoscaling" . }}
- apiGroups: [autoscaling.k8s.io]
  resources: [verticalpodautoscalers]
  verbs: [list, watch]
{{- end }}
- apiGroups: [apps]
  resources: [statefulsets]
  # get: for Gardener, and for the agents of earlier versions, which have this role until an upgrade has replaced them
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [batch]
  resources: [jobs]
  # One runs the image of another version of etcd before any member gets it, another one restores a backup.
  verbs: [create]
- apiGroups: [""]
  resources: [services]
  verbs: [list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [secrets]
  # update: records, with the resourceVersion that was read
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  # patch: a volume grows; delete: only the claim of a volume whose node was deleted
  verbs: [get, list, patch{{ if regexMatch "[1-9]" (.Values.members.replaceStrandedAfter | default "10m") }}, delete{{ end }}]
- apiGroups: [""]
  resources: [pods]
  # patch: an annotation that makes the kubelet sync a changed Secret immediately; delete: a planned restart
  verbs: [list, watch, patch, delete]
- apiGroups: [""]
  resources: [pods/resize]
  verbs: [patch]
- apiGroups: [""]
  resources: [limitranges]
  # One of them might refuse the small amounts of a member's init container.
  verbs: [list]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch, create, patch, delete]
{{- if .Values.openshift }}
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices/restricted]
  verbs: [create]
{{- end }}
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [list, watch, create, patch, delete]
{{- if .Values.members.networkPolicy }}
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [list, watch, create, patch, delete]
{{- end }}
{{- if eq (include "quorate.gateway" .) "routes" }}
- apiGroups: [gateway.networking.k8s.io]
  resources: [tlsroutes]
  verbs: [list, watch, create, patch, delete]
{{- end }}
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
- apiGroups: [""]
  resources: [events]
  # Only events contain the reason why a pod is rejected.
  verbs: [list, watch]
{{- end }}
