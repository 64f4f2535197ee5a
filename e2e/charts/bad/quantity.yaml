# expected: at '/members/resources/requests/memory': '2GB' does not match pattern
cluster:
  name: solo
  zones: [a, b, c]
mesh:
  id: 6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6
  trustDomain: quorate.test
members:
  resources: {requests: {memory: 2GB}}
