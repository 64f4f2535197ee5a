# One of three clusters behind load balancers; the roots of one of the others are known.
image:
  digest: sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  pullSecrets: [registry]
cluster:
  name: east
  region: eu-east
  zones: [east-a, east-b]
mesh:
  id: 6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6
  trustDomain: quorate.test
  peers:
    - name: west
      endpoint: 10.99.2.1:8443
      bundle:
        agent: |
          -----BEGIN CERTIFICATE-----
          d2VzdCBhZ2VudA==
          -----END CERTIFICATE-----
        peer: |
          -----BEGIN CERTIFICATE-----
          d2VzdCBwZWVy
          -----END CERTIFICATE-----
    - name: north
      endpoint: "[fd00::3]:8443"
  peerCIDRs: [10.99.0.0/16, "fd00::/64"]
  service:
    type: LoadBalancer
    loadBalancerClass: quorate.test/lb
    annotations:
      quorate.test/pool: mesh
  exposure:
    mode: SharedLoadBalancer
    loadBalancerClass: quorate.test/lb
    annotations:
      quorate.test/pool: etcd
members:
  storage:
    class: fast
    size: 20Gi
  resources:
    requests:
      cpu: 1
    limits:
      memory: 4Gi
  restoreResources:
    requests:
      cpu: 500m
      memory: 512Mi
    limits:
      memory: 2Gi
protection:
  exempt: ["system:serviceaccount:metallb-system:controller"]
networkPolicy:
  enabled: true
  apiServerCIDRs: [10.99.0.11/32]
