# with: e2e/charts/good/minimal.yaml
# The replicas of the chart, and one list of peers for all clusters.
cluster: {name: east}
mesh:
  exposure: {mode: Gateway}
  peers: [{name: east}, {name: west}, {name: north, endpoint: "192.0.2.3:8443", alternatives: ["192.0.2.4:8443"]}]
  discovery: {srv: mesh.example.com, nameservers: ["192.0.2.53:5353"]}
  peerCIDRs: [192.0.2.0/24]
  providedRoots: true
  gateway:
    replicas: 3
    minReadySeconds: 90
    resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 512Mi}}
    podAnnotations: {sidecar.istio.io/inject: "false"}
    service: {type: NodePort, nodePort: 30843}
networkPolicy: {enabled: true, apiServerCIDRs: [10.0.0.1/32]}
