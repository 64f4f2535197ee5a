# Two namespaces, on OpenShift, with policies for the members, roots of cert-manager and external routing.
scope: Namespaces
namespaces: [etcd, tenants]
openshift: true
assignedIds: true
fullnameOverride: mesh
cluster:
  name: east
  zone: east-a
mesh:
  id: 6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6
  trustDomain: quorate.test
  issuerRef:
    name: vault
    kind: ClusterIssuer
  exposure:
    mode: External
    address: etcd.east.example.com
members:
  networkPolicy: true
backups:
  endpoints: true
protection:
  enabled: true
placementAfter: 30s
keepDeletedBackups: 720h
rollouts: {atOnce: 8, trustedNamespaces: [team-a]}
logLevel: info,quorate_agent=debug
