# with: e2e/charts/good/minimal.yaml
# The first step of a change to a gateway of the Gateway API: only agents use it.
mesh:
  gateway:
    enabled: true
    parentRef: {namespace: default, name: edge, sectionName: etcd}
    routeVersion: v1alpha2
