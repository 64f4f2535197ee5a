# A cluster without a storage class, which backs up its own etcd.
cluster:
  name: solo
  zones: [a, b, c]
mesh:
  id: 6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6
  trustDomain: quorate.test
backups:
  storage: {hostPath: /var/lib/quorate/agent}
  clusterEtcd:
    enabled: true
    hostPath: /data/backups
    sharePercent: 20
    recipients: [age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p]
    endpoint: https://localhost:2379
    tls: {cacert: /etc/etcd/ca.crt, cert: /etc/etcd/client.crt, key: /etc/etcd/client.key}
    nodeLabel: node-role.kubernetes.io/etcd
    metricsPort: 9382
    resources: {requests: {cpu: 20m, memory: 128Mi}, limits: {memory: 1Gi}}
monitoring:
  podMonitor: {enabled: true}
