# expected: members.extraEnv: ETCD_NAME is not allowed
cluster:
  name: east
  zone: east-a
mesh:
  id: 6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6
  trustDomain: quorate.test
members:
  extraEnv: [{name: ETCD_NAME, value: other}]
