# expected: at '/mesh/peers/0/bundle/agent': '-----BEGIN PRIVATE KEY-----' does not match pattern
# A private key of another cluster must not be here.
cluster:
  name: east
  zone: east-a
mesh:
  id: 6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6
  trustDomain: quorate.test
  peers:
    - name: west
      endpoint: west.example.com:8443
      bundle:
        agent: "-----BEGIN PRIVATE KEY-----"
        peer: "-----BEGIN CERTIFICATE-----"
