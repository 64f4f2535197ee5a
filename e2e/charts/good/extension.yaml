# As gardenlet installs it, on a seed with a long name.
# with: e2e/charts/good/minimal.yaml
namespaceOverride: default
members: {verticalAutoscaling: false}
gardener:
  enabled: true
  version: v1.155.2
  gardenlet: {featureGates: {}}
  seed: {name: a-seed-with-a-name-that-is-too-long-for-members}
