# For a cluster whose agents must stay available while nodes fail: three agents on three nodes, which other pods cannot preempt.
# Pass it before your own values: helm upgrade --install quorate charts/quorate -f charts/quorate/values-ha.yaml -f east.yaml
# The third agent does not speed up a failover; it helps if a node fails during the drain of another.
replicas: 3
spread: DoNotSchedule
priorityClassName: system-cluster-critical
resources:
  requests:
    cpu: 200m
    memory: 256Mi
  limits:
    memory: 1Gi
members:
  # Enough for a database near the default quota of 2 GiB.
  resources:
    requests:
      cpu: "1"
      memory: 2Gi
