{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorate.fullname" . }}
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "quorate.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # The agents of other clusters
    - ports:
        - port: mesh
          protocol: TCP
      {{- with .Values.mesh.peerCIDRs }}
      from:
        {{- range . }}
        - ipBlock:
            cidr: {{ . | quote }}
        {{- end }}
      {{- end }}
    # The other agents of this cluster, with copies of backups
    - ports:
        - port: mesh
          protocol: TCP
      from:
        - podSelector:
            matchLabels:
              {{- include "quorate.selectorLabels" . | nindent 14 }}
        {{- if eq (include "quorate.gateway" .) "replicas" }}
        - podSelector:
            matchLabels:
              {{- include "quorate.gatewaySelector" . | nindent 14 }}
        {{- end }}
    # Monitoring, from any namespace of this cluster
    - ports:
        - port: http
          protocol: TCP
      from:
        - namespaceSelector: {}
  egress:
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
        {{- if .Values.openshift }}
        # OpenShift's DNS pods listen there, behind port 53 of their Service.
        - port: 5353
          protocol: UDP
        - port: 5353
          protocol: TCP
        {{- end }}
    # The API server, behind its Service
    - ports:
        {{- range .Values.networkPolicy.apiServerPorts }}
        - port: {{ . }}
          protocol: TCP
        {{- end }}
      {{- with .Values.networkPolicy.apiServerCIDRs }}
      to:
        {{- range . }}
        - ipBlock:
            cidr: {{ . | quote }}
        {{- end }}
      {{- end }}
    # The members of this cluster: member API, clients and peers
    - ports:
        - port: 8444
          protocol: TCP
        - port: 2379
          protocol: TCP
        - port: 2380
          protocol: TCP
      to:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/managed-by: quorate
        {{- if .Values.gardener.enabled }}
        # Those that are adopted
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/managed-by: etcd-druid
        {{- end }}
    # The other agents of this cluster, with copies of backups
    - ports:
        - port: mesh
          protocol: TCP
      to:
        - podSelector:
            matchLabels:
              {{- include "quorate.selectorLabels" . | nindent 14 }}
    # Agents and members of other clusters, on all ports, because each cluster exposes them on its own. Their Services here have
    # no pods, so this policy treats them as external addresses.
    - ports:
        - protocol: TCP
      {{- with .Values.mesh.peerCIDRs }}
      to:
        {{- range . }}
        - ipBlock:
            cidr: {{ . | quote }}
        {{- end }}
      {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
