{{- if eq (include "quorate.gateway" .) "replicas" }}
{{- $name := printf "%s-gateway" (include "quorate.fullname" .) }}
{{- $gateway := .Values.mesh.gateway }}
{{- $selector := include "quorate.gatewaySelector" . }}
{{- $watch := include "quorate.watch" . | fromJsonArray }}
{{- /* All but the budget outlive the release. The gateway takes the end of the budget for that of the release. */}}
{{- $kept := merge (include "quorate.kept" . | fromYaml) (.Values.commonAnnotations | default dict) }}
{{- $service := merge (dict "annotations" (include "quorate.kept" . | fromYaml)) (deepCopy $gateway.service) }}
{{ include "quorate.service" (dict "name" $name "component" "gateway" "service" $service "root" .) }}
  selector:
    {{- $selector | nindent 4 }}
---
# It does not read the configuration of the agents, so another peer does not restart it.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ include "quorate.namespace" . }}
  annotations:
    {{- toYaml $kept | nindent 4 }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
spec:
  replicas: {{ $gateway.replicas }}
  revisionHistoryLimit: 3
  {{- with $gateway.minReadySeconds }}
  minReadySeconds: {{ . }}
  {{- end }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    metadata:
      {{- with $gateway.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      labels:
        {{- merge (fromYaml $selector) (include "quorate.labels" . | fromYaml) | toYaml | nindent 8 }}
        app.kubernetes.io/component: gateway
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      {{- with include "quorate.pullSecrets" . | fromJsonArray }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      {{- $ours := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "seccompProfile" (dict "type" "RuntimeDefault") }}
      {{- if .Values.assignedIds }}{{ $ours = omit $ours "runAsUser" "runAsGroup" }}{{ end }}
      securityContext:
        {{- mergeOverwrite $ours .Values.podSecurityContext | toYaml | nindent 8 }}
      containers:
        - name: gateway
          image: {{ include "quorate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - gateway
            - --agent-name={{ include "quorate.agentName" . }}
            - --agent={{ include "quorate.fullname" . }}.{{ include "quorate.namespace" . }}.svc:8443
            - --retire={{ $name }}
            {{- range $watch }}
            - --namespace={{ . }}
            {{- end }}
            {{- range .Values.mesh.peerCIDRs }}
            - --source={{ . }}
            {{- end }}
          ports:
            - name: mesh
              containerPort: 8443
            - name: http
              containerPort: 8080
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 3
            timeoutSeconds: 3
          {{- with $gateway.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      topologySpreadConstraints:
        {{- range $key, $when := dict "topology.kubernetes.io/zone" "ScheduleAnyway" "kubernetes.io/hostname" .Values.spread }}
        - maxSkew: 1
          topologyKey: {{ $key }}
          whenUnsatisfiable: {{ $when }}
          labelSelector:
            matchLabels:
              {{- $selector | nindent 14 }}
          matchLabelKeys: [pod-template-hash]
        {{- end }}
      {{- range $field, $value := pick .Values "priorityClassName" "runtimeClassName" "nodeSelector" "tolerations" }}
      {{- with $value }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" $ }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ include "quorate.namespace" . }}
  annotations:
    {{- toYaml $kept | nindent 4 }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
spec:
  podSelector:
    matchLabels:
      {{- $selector | nindent 6 }}
  policyTypes: [Ingress, Egress]
  # The gateway applies mesh.peerCIDRs itself.
  ingress:
    - ports: [{port: mesh}]
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 53}{{ if .Values.openshift }}, {port: 5353, protocol: UDP}, {port: 5353}{{ end }}]
    - ports:
        {{- range .Values.networkPolicy.apiServerPorts }}
        - port: {{ . }}
        {{- end }}
      {{- with .Values.networkPolicy.apiServerCIDRs }}
      to:
        {{- range . }}
        - ipBlock: {cidr: {{ quote . }}}
        {{- end }}
      {{- end }}
    # The agents, and the ports of members for peers and for remote applications
    - ports: [{port: 8443}, {port: 2380}, {port: 2382}]
      to:
        - namespaceSelector: {}
          podSelector:
            matchLabels: {app.kubernetes.io/managed-by: quorate}
        - podSelector:
            matchLabels:
              {{- include "quorate.selectorLabels" . | nindent 14 }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ include "quorate.namespace" . }}
  annotations:
    {{- toYaml $kept | nindent 4 }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
automountServiceAccountToken: false
{{- if .Values.rbac.create }}
---
# To delete itself after its release, once no member needs it
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-retire
  namespace: {{ include "quorate.namespace" . }}
  annotations:
    {{- toYaml $kept | nindent 4 }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
rules:
  - {apiGroups: [policy], resources: [poddisruptionbudgets], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [""], resources: [services], resourceNames: [{{ $name }}], verbs: [delete]}
  - {apiGroups: [apps], resources: [deployments], resourceNames: [{{ $name }}], verbs: [delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-retire
  namespace: {{ include "quorate.namespace" . }}
  annotations:
    {{- toYaml $kept | nindent 4 }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-retire}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ include "quorate.namespace" $ }}}
{{- $kind := ternary "ClusterRole" "Role" (empty $watch) }}
{{- $role := printf "%s-gateway" (include "quorate.clusterwide" .) }}
{{- range $namespace := $watch | default (list "") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $role }}
  {{- with $namespace }}
  namespace: {{ . }}
  {{- end }}
  annotations:
    {{- toYaml $kept | nindent 4 }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
rules:
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $role }}
  {{- with $namespace }}
  namespace: {{ . }}
  {{- end }}
  annotations:
    {{- toYaml $kept | nindent 4 }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $role }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ include "quorate.namespace" $ }}}
{{- end }}
{{- end }}
{{- end }}
