# expected: sectionName
cluster: {name: east, zone: east-a}
mesh:
  id: 6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6
  trustDomain: quorate.example.com
  gateway:
    parentRef: {namespace: default, name: edge}
