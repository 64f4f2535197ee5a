# Every value that none of the other files sets.
# with: e2e/charts/good/minimal.yaml
enabled: true
openshift: true
global:
  imageRegistry: registry.example.com:5000
  imagePullSecrets: [{name: mirror}]
commonLabels: {cost-centre: "42"}
commonAnnotations: {example.com/contact: platform}
nameOverride: mesh
image:
  repository: ghcr.io/example/quorate
  tag: "1"
  pullPolicy: Always
  pullSecrets: [registry]
mesh:
  service:
    type: LoadBalancer
    labels: {team: platform}
    loadBalancerIP: 192.0.2.10
    loadBalancerSourceRanges: [198.51.100.0/24]
    externalTrafficPolicy: Local
    ipFamilyPolicy: SingleStack
    ipFamilies: [IPv4]
  exposure:
    mode: External
    address: etcd.example.com
    clients: Local
    labels: {team: platform}
    loadBalancerSourceRanges: [198.51.100.0/24]
    externalTrafficPolicy: Cluster
members:
  replaceStrandedAfter: 0s
  etcdImages:
    "3.5": ghcr.io/example/etcd:3.5
    "3.6": ghcr.io/example/etcd:3.6
    "3.7": ghcr.io/example/etcd:3.7
  autoscaling: true
  nodeSelector: {pool: etcd}
  tolerations: [{key: etcd, operator: Exists}]
  affinity:
    nodeAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 1
          preference:
            matchExpressions: [{key: disk, operator: In, values: [nvme]}]
  topologySpreadConstraints: [{maxSkew: 1, topologyKey: rack, whenUnsatisfiable: DoNotSchedule}]
  priorityClassName: etcd
  runtimeClassName: kata
  serviceAccountName: etcd
  podSecurityContext: {runAsUser: 1000680000, runAsGroup: 1000, fsGroup: 1000}
  extraEnv: [{name: GOMEMLIMIT, value: 1GiB}]
  storage:
    labels: {team: platform}
    annotations: {example.com/backup: "false"}
    volumeAttributesClassName: gold
  podLabels: {team: platform}
  podAnnotations: {sidecar.istio.io/inject: "false"}
  clientService:
    type: LoadBalancer
    labels: {team: platform}
    annotations: {example.com/internal: "true"}
    loadBalancerClass: internal
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: rack
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: {matchLabels: {app.kubernetes.io/name: quorate}}
runtimeClassName: kata
dnsConfig: {options: [{name: ndots, value: "2"}]}
hostAliases: [{ip: 192.0.2.20, hostnames: [bucket.example.com]}]
affinity:
  nodeAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 1
        preference:
          matchExpressions: [{key: disk, operator: In, values: [nvme]}]
podSecurityContext: {seLinuxOptions: {level: "s0:c1,c2"}}
securityContext: {runAsNonRoot: true, readOnlyRootFilesystem: false}
serviceAccount:
  annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::123456789012:role/quorate"}
stateSize: 128Mi
monitoring:
  namespace: monitoring
  dashboard:
    enabled: true
    labels: {grafana_dashboard: "yes"}
  serviceMonitor:
    enabled: true
    honorLabels: true
    scrapeTimeout: 20s
    relabelings: [{action: labeldrop, regex: pod}]
    metricRelabelings: [{action: drop, regex: go_.*, sourceLabels: [__name__]}]
  podMonitor:
    enabled: true
    interval: 1m
    honorLabels: true
    scrapeTimeout: 30s
    relabelings: [{action: labeldrop, regex: container}]
    metricRelabelings: [{action: drop, regex: go_.*, sourceLabels: [__name__]}]
backups:
  storage: {class: cold, size: 50Gi}
  credentials: bucket
  authorities: company
  sharedStores: ["s3://backups/{namespace}"]
extraEnv:
  - name: HTTPS_PROXY
    value: http://proxy.example.com:3128
extraVolumes:
  - name: nfs
    nfs: {server: nfs.example.com, path: /backups}
extraVolumeMounts:
  - name: nfs
    mountPath: /backups
nodeSelector: {pool: infra}
tolerations:
  - key: infra
    operator: Exists
podLabels: {team: platform}
podAnnotations: {example.com/owner: platform}
networkPolicy:
  enabled: true
  apiServerPorts: [6444]
  extraEgress:
    - ports: [{port: 443, protocol: TCP}]
gardener:
  enabled: true
  namespaceLabel: example.com/quorate
  etcdVersion: "3.6"
