# One release per cluster. Required values have no default and are comments here; values.schema.json validates all values.

# -- Values of an umbrella chart for all its charts: `imageRegistry`, from which every image is pulled, and `imagePullSecrets`.
global: {}

# -- Replaces the chart's name in the names of objects. Never change it later: the selectors of the agents are immutable.
nameOverride: ""
# -- The name of all objects in the release's namespace, instead of one derived from the release's name. Never change it
# later: the Lease and the Secret with the CA roots of this cluster have it too.
fullnameOverride: ""
# -- The namespace of the agents, instead of that of the release. Never change it later.
namespaceOverride: ""

# -- Number of agents. One is active, the others are standby replicas that wait for its Lease. Members keep running without any agent.
# If a federation has fewer than two other clusters, the standby replicas keep copies of its backups on their volumes. Unset = 2, or 3
# with fewer than two `mesh.peers`.
replicas:

# -- Labels of all objects of the chart.
commonLabels: {}
# -- Annotations of all objects of the chart; an object's own have precedence. For pods see `podAnnotations`.
commonAnnotations: {}

image:
  # -- The image of quorate. An init container of each member runs it too.
  repository: ghcr.io/quorate/quorate
  # -- Its tag; empty = the chart's appVersion.
  tag: ""
  # -- Its digest (`sha256:…`), which has precedence over the tag.
  digest: ""
  # -- When images are pulled: Always, IfNotPresent or Never. Members use it as well.
  pullPolicy: IfNotPresent
  # -- Names of the Secrets for pulling images. Members use them as well, so they must exist in each namespace with a
  # FederatedEtcd.
  pullSecrets: []

cluster:
  # -- Name of this cluster in the mesh: a DNS label. **Required**. Fixed at the first start.
  # name: east
  # -- Its region, for information and for placement.
  region: ""
  # -- The zones of this cluster, as in the label topology.kubernetes.io/zone of its nodes. **Required**, either this or `zone`.
  # zones: [east-a, east-b, east-c]
  # -- Short form of `zones` for a cluster with one zone; `default` if its nodes have no such label.
  # zone: east-a

mesh:
  # -- The id of the mesh, a UUID in lower case, the same in each cluster (`uuidgen | tr A-Z a-z` makes one). **Required**.
  # Fixed at the first start.
  # id: 6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6
  # -- The trust domain of the mesh, the same in each cluster. **Required**. Fixed at the first start.
  # trustDomain: quorate.example.com
  # -- The other clusters: `name`, `endpoint` (host:port of its mesh Service) and, if known already, `bundle`: its CA roots
  # as PEM, `agent`, `peer` and `client`. Certificates only, never a key. `kubectl quorate mesh connect` adds what is missing:
  # the bundle, and as the endpoint the address of that cluster's load balancer. An entry for this cluster is ignored, so one list serves all.
  # `alternatives` lists further endpoints of a cluster, such as its other nodes. `machine: true` marks a site that is no cluster.
  peers: []
  # - name: west
  #   endpoint: west.example.com:8443
  #   bundle:
  #     agent: |
  #       -----BEGIN CERTIFICATE-----
  #     peer: |
  #       -----BEGIN CERTIFICATE-----
  #     client: |
  #       -----BEGIN CERTIFICATE-----
  discovery:
    # -- The domain with the SRV records `_quorate-agent._tcp.<domain>`. With it every cluster whose roots are trusted is a peer, and DNS
    # locates those without an `endpoint`.
    srv: ""
    # -- The IP addresses of its DNS servers, each with an optional port; empty = those of the pod.
    nameservers: []
  # -- The issuer of cert-manager that signs the CA roots of this cluster: `name`, `kind`, `group`. Without a name the agent
  # creates them itself. Fixed at the first start.
  issuerRef: {}
  # -- Whether you provide the CA roots in the Secrets `<release>-agent-ca`, `-peer-ca` and `-client-ca`. Fixed at the first start.
  providedRoots: false
  # -- Allowed addresses of agents and members of other clusters; empty = any. For both directions: if a load balancer or node
  # port replaces the client's address by that of a node of this cluster, allow the address of the node too.
  peerCIDRs: []
  service:
    # -- How agents of other clusters reach the active one: ClusterIP (flat networks, or a gateway of your own), NodePort or
    # LoadBalancer.
    type: ClusterIP
    # -- A fixed node port, with the types NodePort and LoadBalancer.
    # nodePort: 30843
    # -- Labels of the Service.
    labels: {}
    # -- Annotations of the Service.
    annotations: {}
    # -- The class of the load balancer; empty = the cluster's default.
    loadBalancerClass: ""
    # -- The address of the load balancer, if the provider supports this field.
    loadBalancerIP: ""
    # -- Clients allowed at the load balancer, as CIDRs; empty = all. Every agent authenticates with its certificate anyway.
    loadBalancerSourceRanges: []
    # -- Cluster or Local; empty = Cluster. With Local only the node of the active agent answers, and the addresses of clients are kept.
    externalTrafficPolicy: ""
    # -- PreferDualStack, SingleStack or RequireDualStack.
    ipFamilyPolicy: PreferDualStack
    # -- IPv4 and IPv6 in order of preference; empty = as the cluster has them. Fixed at the first start.
    ipFamilies: []
  # One address and port for the agent and all members of this cluster (docs/operate/network.md).
  gateway:
    # -- Whether there is a gateway in any case. Otherwise there is one with the mode Gateway, if this cluster has peers or discovery.
    enabled: false
    # -- A gateway of the Gateway API, instead of replicas of the chart: its `namespace`, its `name`, and as `sectionName` a listener with
    # TLS passthrough.
    parentRef: {}
    # -- The version of the API of TLSRoute; v1alpha2 before Gateway API 1.5.
    routeVersion: v1
    # -- Number of the chart's replicas. They get the node selector, tolerations, priority and security context of the agents.
    replicas: 2
    # -- How long a new replica is ready before an old one stops. With two replicas a load balancer has twice this time to learn the
    # first new one.
    minReadySeconds: 30
    # -- Resources of a replica.
    resources:
      requests:
        cpu: 50m
        memory: 32Mi
      limits:
        memory: 256Mi
    # -- Annotations of their pods.
    podAnnotations: {}
    # -- Their Service, with the fields of `mesh.service`.
    service:
      type: LoadBalancer
  # How other clusters reach the members of this one.
  exposure:
    # -- Gateway (through `mesh.gateway`), PodNetwork (all clusters share one flat network), NodePort (gives the agent a ClusterRole to read nodes),
    # SharedLoadBalancer (one, with a port for each member), LoadBalancerPerMember, or External (you route `address` yourself).
    mode: PodNetwork
    # -- The address for other clusters, instead of the one that Kubernetes reports; required with External. By default it is the public
    # address of a node that has a public and a private one, and for a load balancer with a host name the addresses it resolves to here.
    address: ""
    # -- Whose applications may use the members here: Federation (those of all clusters of a federation, which fall back to these
    # members if their own are down) or Local (those of this cluster only; no client port is exposed then).
    clients: Federation
    # -- The class of the load balancers; empty = the cluster's default.
    loadBalancerClass: ""
    # -- Annotations of the exposing Services.
    annotations: {}
    # -- Labels of the exposing Services.
    labels: {}
    # -- Clients allowed at the load balancers, as CIDRs; empty = all. They must cover the agents, members and applications of the other
    # clusters. No effect in modes without load balancers.
    loadBalancerSourceRanges: []
    # -- Cluster or Local; empty = Cluster. Local keeps the addresses of clients, and requires the mode LoadBalancerPerMember.
    externalTrafficPolicy: ""

# Sizes and placement are defaults: a FederatedEtcd can override them (`spec.kubernetes`).
members:
  # -- Images of etcd by minor (`"3.6"`) or by exact version (`"3.6.16"`), which has precedence. A FederatedEtcd can use only
  # the versions listed here. They are used unmodified; add `@sha256:…` to pin one.
  etcdImages:
    "3.5": gcr.io/etcd-development/etcd:v3.5.35
    "3.6": gcr.io/etcd-development/etcd:v3.6.16
    "3.7": gcr.io/etcd-development/etcd:v3.7.4
  storage:
    # -- The storage class of the members' volumes; empty = the cluster's default. A synced write should take well under 10 ms. With zones
    # its `volumeBindingMode` should be WaitForFirstConsumer.
    class: ""
    # -- The size of a member's volume: room for the database, its log and one more copy.
    size: 8Gi
    # -- Labels of the claims of new members.
    labels: {}
    # -- Annotations of the claims of new members.
    annotations: {}
    # -- The VolumeAttributesClass of the claims of new members.
    volumeAttributesClassName: ""
  # -- Resources of a member's etcd container. No limits by default: a throttled leader causes elections.
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
  # -- Resources of the Job that restores a backup or the data of a survivor, on the node of the first member. If it fails or does not
  # start, the member restores them itself.
  restoreResources:
    requests:
      cpu: 100m
      memory: 256Mi
    limits:
      memory: 1Gi
  # -- How long a member waits for a deleted node that has its local volume. Then the agent deletes the claim, and the member is
  # replaced on a new volume. A node that exists is waited for without a limit. `0s` turns this off, and takes away the
  # permission to delete claims.
  replaceStrandedAfter: 10m
  # -- Whether the agent creates a NetworkPolicy for the members of each federation.
  networkPolicy: false
  # -- Whether Cluster Autoscaler and Karpenter may drain nodes with members: in turns of 30 minutes one member of the whole federation
  # may be evicted, while all others serve. Otherwise every eviction waits until the node is cordoned or tainted. The risk: while
  # all agents of a cluster have crashed, its member stays evictable even if another one fails.
  autoscaling: false
  # -- Whether the agent applies the recommendations of a VerticalPodAutoscaler to the members of its target: true, false, or auto,
  # which is true if the cluster has that API or with `gardener.enabled`.
  verticalAutoscaling: auto
  # -- Nodes on which members run. Running pods get this and the following values with their next restart.
  nodeSelector: {}
  # -- Taints that members tolerate.
  tolerations: []
  # -- Additional affinities of members. The agent adds the zone.
  affinity: {}
  # -- Topology spread of members; empty = over nodes if there are enough. Without a `labelSelector` it applies to the members of each
  # federation.
  topologySpreadConstraints: []
  # -- Their priority class. On a full node pods with a higher priority can preempt a member.
  priorityClassName: ""
  # -- Their runtime class.
  runtimeClassName: ""
  # -- Their ServiceAccount, which gives them no token; empty = `default`. On OpenShift without `assignedIds` it needs the SCC nonroot-v2.
  serviceAccountName: ""
  # -- Security context of their pods, such as `runAsUser`, `runAsGroup` and `fsGroup`; merged over the default (65532, not root).
  # Set the user before members exist: their files belong to the user that wrote them.
  podSecurityContext: {}
  # -- Additional environment variables of etcd, as in a container, such as `GOMEMLIMIT`. ETCD_* and QUORATE_* are refused.
  extraEnv: []
  # -- Labels of their pods.
  podLabels: {}
  # -- Annotations of their pods.
  podAnnotations: {}
  # The Service `<name>-client` of each federation.
  clientService:
    # -- ClusterIP, NodePort or LoadBalancer.
    type: ClusterIP
    # -- Its labels.
    labels: {}
    # -- Its annotations.
    annotations: {}
    # -- The class of the load balancer; empty = the cluster's default.
    loadBalancerClass: ""

# Each federation is backed up automatically, and the agents of other clusters keep copies. No configuration is necessary.
backups:
  storage:
    # -- The storage class of the agents' volumes; empty = the cluster's default. Its file system must support hard links, which SMB and mounted
    # buckets do not. Fixed at the first start.
    class: ""
    # -- The size of each agent's volume. Every federation uses at most twice the quota of its etcd there, usually much less.
    # Fixed at the first start; to grow a volume, change its PersistentVolumeClaim.
    size: 10Gi
    # -- A folder on the nodes instead of PersistentVolumes, such as /var/lib/quorate/agent. Each agent then needs a node of its own, and
    # the namespace must admit the Pod Security level privileged. Fixed at the first start.
    hostPath: ""
  # The etcd of this Kubernetes cluster itself (docs/backup/cluster-etcd.md). The defaults are those of kubeadm.
  clusterEtcd:
    # -- Whether each control-plane node backs it up to its own disk. The namespace must admit the Pod Security level privileged.
    enabled: false
    # -- The folder on each node.
    hostPath: /var/lib/quorate/cluster-etcd
    # -- The most that the backups take of that disk, in percent.
    sharePercent: 10
    # -- Public keys of age for which the backups are encrypted.
    recipients: []
    # -- The client URL of etcd in the network of the node.
    endpoint: https://127.0.0.1:2379
    # -- The files on the node with which a client connects. Nothing else of their folder is mounted.
    tls: {cacert: /etc/kubernetes/pki/etcd/ca.crt, cert: /etc/kubernetes/pki/etcd/healthcheck-client.crt, key: /etc/kubernetes/pki/etcd/healthcheck-client.key}
    # -- The label of the nodes that run etcd, with any value.
    nodeLabel: node-role.kubernetes.io/control-plane
    # -- The port of the metric, at the address of the node.
    metricsPort: 2382
    # -- The resources of each pod.
    resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 768Mi}}
  # -- The Secret with the credentials for the stores that FederatedEtcds name (`spec.backup.store`), as environment variables:
  # AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT for S3, GOOGLE_SERVICE_ACCOUNT_KEY, AZURE_STORAGE_ACCOUNT_NAME
  # and AZURE_STORAGE_ACCOUNT_KEY. Empty = the identity of the ServiceAccount; Azure then needs the account in the URL
  # (az://CONTAINER@ACCOUNT.blob.core.windows.net/PATH) and the label azure.workload.identity/use in `podLabels`. Agents read it when
  # they start. With a NetworkPolicy, `networkPolicy.extraEgress` must allow the store.
  credentials: ""
  # -- The stores, with everything below them, that FederatedEtcds may use with the credentials or the volumes of the agents,
  # such as ["s3://backups/{namespace}"]. An empty list permits none; null permits any.
  sharedStores: null
  # -- The ConfigMap with private certificate authorities of stores, as PEM files. The agents trust them in addition to the public ones.
  authorities: ""
  # -- Whether clients of an etcd may request backups at port 8080 of its Service, with the same certificate: /snapshot/full,
  # /snapshot/delta and /snapshot/latest, as with etcd-backup-restore. gardenlet uses them.
  endpoints: false

# On a seed of Gardener (docs/gardener/set-up.md).
gardener:
  # -- Whether the agent runs the objects of kind Etcd that gardenlet creates, instead of etcd-druid. Implies `backups.endpoints`,
  # and an admission policy that keeps etcd-druid away from them.
  enabled: false
  # -- Only those in namespaces with this label and the value "true"; empty = all.
  namespaceLabel: extensions.gardener.cloud/quorate
  # -- The version of etcd for a new Etcd, unless its backup has one. etcd-druid can take back only 3.5.
  etcdVersion: "3.5"

# -- The namespaces in which the agent serves FederatedEtcds and has permissions: Namespace (only the release's own), Namespaces
# (those in `namespaces`) or Cluster (all, including their Secrets).
scope: Cluster
# -- The namespaces with scope Namespaces. They must exist.
namespaces: []
# -- Whether this is OpenShift, which requires two more permissions: writing EndpointSlices manually, and setting finalizers on
# owners.
openshift: false
# -- Whether the cluster assigns the user and the groups of all pods, as OpenShift's SCC restricted-v2 does. Otherwise they are 65532, for
# which OpenShift needs an SCC such as nonroot-v2. Set it before the first start: files belong to the user that wrote them.
assignedIds: false

# A ValidatingAdmissionPolicy against accidental changes and deletions of the agent's objects. To change one on purpose, first
# annotate it with quorate.dev/unprotected=true.
protection:
  # -- true, false, or auto: only with scope Cluster. The policy itself is cluster-scoped with every scope.
  enabled: auto
  # -- Additional users that may change them, such as a load balancer controller outside kube-system that edits Services or sets finalizers:
  # system:serviceaccount:metallb-system:controller
  exempt: []

# -- error, warn, info, debug or trace, or a list such as `info,quorate_agent=debug`.
logLevel: info
# -- How long other etcd timers must have been a better fit before they are activated, and another voter nearer to a majority
# before it becomes leader; empty = 10m.
placementAfter: ""
# -- How long the backups of a deleted FederatedEtcd stay on the volumes of the agents, such as 720h; empty = until a living
# one needs the room.
keepDeletedBackups: ""
# -- Limits for changes of the version or the settings of many etcds: `atOnce` (4), `haltAfter` (2) and `trustedNamespaces`.
rollouts: {}

serviceAccount:
  # -- Whether the chart creates the ServiceAccount.
  create: true
  # -- Its name; empty = that of all other objects.
  name: ""
  # -- Its annotations.
  annotations: {}

rbac:
  # -- Whether the chart creates roles and bindings. Otherwise give the ServiceAccount the rules that `helm template` shows.
  create: true

# -- Resources of an agent.
resources:
  requests:
    cpu: 50m
    memory: 96Mi
  limits:
    memory: 512Mi
# -- The size of an agent's state folder in memory, which counts as memory of its container as far as it is used. Each local member needs about 70 KiB. Durable state is in Secrets.
stateSize: 256Mi
# -- Whether agents must run on different nodes (DoNotSchedule) or preferably do (ScheduleAnyway).
spread: ScheduleAnyway
# -- Topology spread of agents, as in a pod; empty = over zones, and over nodes according to `spread`.
topologySpreadConstraints: []
# -- The priority class of the agents.
priorityClassName: ""
# -- Nodes on which agents run.
nodeSelector: {}
# -- Taints that agents tolerate.
tolerations: []
# -- Affinities of the agents.
affinity: {}
# -- The runtime class of the agents.
runtimeClassName: ""
# -- Security context of the agents' pods, such as `runAsUser` or `seLinuxOptions`; merged over the default (uid 65532, not root).
podSecurityContext: {}
# -- Security context of the agents' container; each key replaces that of the default (read-only root, no capabilities).
securityContext: {}
# -- Additional name servers and DNS options of the agents, as in a pod.
dnsConfig: {}
# -- Host names that are not in DNS, as in a pod, for example of other clusters or a bucket.
hostAliases: []
# -- Annotations of the agents' pods.
podAnnotations: {}
# -- Labels of the agents' pods.
podLabels: {}
# -- Additional environment variables of the agents, as in a container: `HTTPS_PROXY`, or `AWS_REGION` for a bucket in another region.
extraEnv: []
# -- Additional volumes of the agents' pods, such as NFS for backups in a `file:///` store.
extraVolumes: []
# -- Where they are mounted.
extraVolumeMounts: []

# A NetworkPolicy for the agents: ingress from other clusters (mesh.peerCIDRs) and monitoring, egress to DNS, the API server,
# the members here and the other clusters.
networkPolicy:
  # -- Whether the chart creates it.
  enabled: false
  # -- Addresses of the API server; empty = any.
  apiServerCIDRs: []
  # -- The ports of the API server, behind its Service.
  apiServerPorts: [443, 6443]
  # -- Additional egress rules, as in a NetworkPolicy: for buckets, and for services that issue credentials for them.
  extraEgress: []

# true, false, or auto: only if the cluster has the API of the object. `helm template` knows only the APIs in
# --api-versions.
monitoring:
  # -- The namespace of the ServiceMonitor, the PodMonitor and the PrometheusRule; empty = that of the release.
  namespace: ""
  # -- Labels by which Prometheus selects ServiceMonitor, PodMonitor and PrometheusRule.
  labels: {}
  serviceMonitor:
    # -- Whether Prometheus scrapes the agents.
    enabled: auto
    # -- The scrape interval.
    interval: 30s
    # -- The scrape timeout; empty = the default of Prometheus.
    scrapeTimeout: ""
    # -- Whether labels of the metrics take precedence over those of the target.
    honorLabels: false
    # -- Relabelings of targets.
    relabelings: []
    # -- Relabelings of metrics, also to drop some.
    metricRelabelings: []
  podMonitor:
    # -- Whether Prometheus scrapes the etcd of each member: about 1,500 series each.
    enabled: false
    # -- The scrape interval.
    interval: 30s
    # -- The scrape timeout; empty = the default of Prometheus.
    scrapeTimeout: ""
    # -- Whether labels of the metrics take precedence over those of the target.
    honorLabels: false
    # -- Relabelings of targets.
    relabelings: []
    # -- Relabelings of metrics, also to drop some.
    metricRelabelings: []
  prometheusRule:
    # -- Whether Prometheus gets the alerts (files/alerts.yaml).
    enabled: auto
    # -- URL of the runbooks.
    runbookBase: https://github.com/quorate/quorate/blob/main/docs/runbooks
    # -- Whether to record the same metrics under the names of etcd-backup-restore too, for its dashboards (files/etcdbr.yaml).
    etcdbr: false
  dashboard:
    # -- Whether to create a ConfigMap with a dashboard for Grafana's sidecar. auto: if there is a ServiceMonitor API.
    enabled: false
    # -- The labels by which the sidecar selects it.
    labels:
      grafana_dashboard: "1"
