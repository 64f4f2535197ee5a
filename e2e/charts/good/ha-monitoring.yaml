# with: charts/quorate/values-ha.yaml
# All monitoring for Prometheus and Grafana, on dedicated nodes.
cluster:
  name: east
  zones: [east-a, east-b, east-c]
mesh:
  id: 6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6
  trustDomain: quorate.test
nodeSelector:
  node-role.kubernetes.io/control-plane: ""
tolerations:
  - key: node-role.kubernetes.io/control-plane
    operator: Exists
    effect: NoSchedule
podAnnotations:
  example.com/team: storage
podLabels:
  example.com/tier: control
protection:
  enabled: false
monitoring:
  labels:
    release: prometheus
  serviceMonitor:
    enabled: true
    interval: 15s
  prometheusRule:
    enabled: true
    runbookBase: https://runbooks.example.com/quorate/
    etcdbr: true
  dashboard:
    enabled: true
