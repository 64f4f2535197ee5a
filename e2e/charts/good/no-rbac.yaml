# The roles are created outside of the chart.
# with: e2e/charts/good/minimal.yaml
rbac:
  create: false
