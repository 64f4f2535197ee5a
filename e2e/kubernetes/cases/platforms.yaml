# What three platforms do to pods and Services, each as a list of objects for one cluster (platforms.rs). `groups` are API
# groups that the platform serves.
east: # OpenShift, whose SCC restricted-v2 assigns the ids, and OVN-Kubernetes
  groups: [security.openshift.io]
  mutations:
    - resource: pods
      group: ""
      expression: >-
        Object{metadata: Object.metadata{annotations: {"k8s.ovn.org/pod-networks": "{}"}}}
    - resource: pods
      group: ""
      condition: "!has(object.spec.securityContext.runAsUser)"
      expression: >-
        Object{spec: Object.spec{securityContext: Object.spec.securityContext{runAsUser: 1000650000, fsGroup: 1000650000}}}
  validations:
    - resource: pods
      group: ""
      message: "unable to validate against any security context constraint: runAsUser must be in the range 1000650000/10000"
      expression: >-
        "system:masters" in request.userInfo.groups || object.spec.securityContext.runAsUser == 1000650000
west: # AKS Automatic, which wants probes; and GKE Autopilot, which raises small requests
  groups: []
  mutations:
    - resource: statefulsets
      group: apps
      condition: 'object.spec.template.spec.containers[0].name == "etcd"'
      expression: >-
        Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{containers: [
        Object.spec.template.spec.containers{name: "etcd", resources: Object.spec.template.spec.containers.resources{requests: {"cpu": "70m"}}}]}}}}
  validations:
    - resource: pods
      group: ""
      message: "a container has no livenessProbe or no readinessProbe"
      expression: "object.spec.containers.all(one, has(one.livenessProbe) && has(one.readinessProbe))"
north: # EKS with the AWS Load Balancer Controller and Istio. Its Services have only IPv6, apart from its load balancer and that of the case
  groups: [elbv2.k8s.aws, vpcresources.k8s.aws, networking.istio.io]
  mutations:
    - resource: services
      group: ""
      condition: 'object.spec.type == "ClusterIP"'
      expression: 'Object{spec: Object.spec{ipFamilyPolicy: "SingleStack"}}'
  validations: []
