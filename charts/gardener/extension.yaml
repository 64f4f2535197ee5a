# Registers quorate in the garden cluster (docs/gardener/set-up.md).
apiVersion: core.gardener.cloud/v1beta1
kind: ControllerRegistration
metadata:
  name: quorate
spec:
  resources:
    - kind: Extension
      type: quorate
      workerlessSupported: true
      clusterCompatibility: [shoot]
      lifecycle: {reconcile: BeforeKubeAPIServer, migrate: AfterKubeAPIServer, delete: AfterKubeAPIServer}
  deployment:
    # On demand, etcd-druid could take the first Etcd of a seed before the fence exists, and the agent would be removed
    # from a seed on which it still runs etcds.
    policy: Always
    deploymentRefs:
      - name: quorate
---
apiVersion: core.gardener.cloud/v1
kind: ControllerDeployment
metadata:
  name: quorate
helm:
  # Values of the chart quorate.
  values:
    namespaceOverride: quorate-system
    # The name of each seed replaces this one. Gardener chooses the zones of members.
    cluster: {name: seed, zone: default}
    # Fixed at the first start. Seeds trust each other only after they were connected.
    mesh: {id: 9a2d5e4c-7b1f-4c63-8e0a-3f6b2d91c7e5, trustDomain: quorate.internal}
    gardener: {enabled: true}
    # Otherwise any pod of a control plane can preempt an agent.
    priorityClassName: gardener-system-900
    members: {autoscaling: true}
    backups: {storage: {size: 100Gi}}
    keepDeletedBackups: 24h
    resources: {requests: {cpu: 250m, memory: 512Mi}, limits: {memory: 2Gi}}
