# An agent with access to its own namespace only; members behind node ports.
scope: Namespace
cluster:
  name: east
  zone: default
mesh:
  id: 6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6
  trustDomain: quorate.test
  service:
    type: NodePort
    nodePort: 30843
  exposure:
    mode: NodePort
replicas: 1
serviceAccount:
  create: false
  name: somebody
