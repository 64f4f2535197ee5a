---
# Source: quorate/templates/namespace.yaml
# gardenlet deletes the namespace of an extension with its installation. This one has the CA roots, and stays.
apiVersion: v1
kind: Namespace
metadata:
  name: default
  annotations:
    resources.gardener.cloud/keep-object: "true"
---
# Source: quorate/templates/pdb.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  namespace: default
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
spec:
  minAvailable: 1
  # Agents that are not ready must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
---
# Source: quorate/templates/serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: quorate
  namespace: default
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
# The pods of the agent request the token explicitly; other pods with this account do not get it by accident.
automountServiceAccountToken: false
---
# Source: quorate/templates/config.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-config
  namespace: default
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
data:
  quorate.yaml: |
    site: "a-seed-with-a-name-that-is-to-6253b4a0"
    zones: ["a","b","c"]
    trustDomain: "quorate.test"
    mesh: "6f0c8d1e-1b2c-4d3e-8f90-a1b2c3d4e5f6"
    logLevel: "info"
    kubernetes:
      namespace: "default"
      service: "quorate"
      image: "ghcr.io/quorate/quorate:0.4.0"
      pullPolicy: IfNotPresent
      etcdImages:
        "3.5": "gcr.io/etcd-development/etcd:v3.5.35"
        "3.6": "gcr.io/etcd-development/etcd:v3.6.16"
        "3.7": "gcr.io/etcd-development/etcd:v3.7.4"
      storage:
        size: "8Gi"
      resources:
        requests:
          "cpu": "100m"
          "memory": "256Mi"
      restoreResources:
        limits:
          "memory": "1Gi"
        requests:
          "cpu": "100m"
          "memory": "256Mi"
      exposure:
        mode: PodNetwork
        clients: Federation
      nodes: true
      trust: /etc/quorate-trust
      gardener:
        namespaceLabel: "extensions.gardener.cloud/quorate"
        etcdVersion: "3.5"
---
# Source: quorate/templates/trust.yaml
# The CA roots of other clusters that are in the values. The agents reload these files, so a new root needs no restart. It exists
# even if it is empty, because the pods mount it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-trust
  namespace: default
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
data:
  {}
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: default-quorate-federations
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [quorate.dev]
    resources: [federatedetcds]
    # patch: the finalizer
    verbs: [get, list, watch, patch]
  - apiGroups: [quorate.dev]
    resources: [federatedetcds/status]
    verbs: [patch]
  - apiGroups: [quorate.dev]
    resources: [etcdsnapshots, etcdusers]
    verbs: [list, watch]
  - apiGroups: [quorate.dev]
    resources: [etcdsnapshots/status, etcdusers/status]
    verbs: [patch]
  - apiGroups: [quorate.dev]
    resources: [federatedetcds]
    # delete: an adoption is aborted
    verbs: [create, delete]
  - apiGroups: [druid.gardener.cloud]
    resources: [etcds]
    # patch: finalizers, and the annotation with which gardenlet requests a reconcile
    verbs: [list, watch, patch]
  - apiGroups: [druid.gardener.cloud]
    resources: [etcdcopybackupstasks]
    verbs: [list, watch]
  - apiGroups: [druid.gardener.cloud]
    resources: [etcds/status, etcdcopybackupstasks/status]
    verbs: [patch]
  - apiGroups: [extensions.gardener.cloud]
    resources: [extensions]
    # patch: the annotation with which gardenlet requests an operation
    verbs: [list, watch, patch]
  - apiGroups: [extensions.gardener.cloud]
    resources: [extensions/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [create, patch]
  - apiGroups: [apps]
    resources: [statefulsets]
    # get: for Gardener, and for the agents of earlier versions, which have this role until an upgrade has replaced them
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [batch]
    resources: [jobs]
    # One runs the image of another version of etcd before any member gets it, another one restores a backup.
    verbs: [create]
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [secrets]
    # update: records, with the resourceVersion that was read
    verbs: [get, list, watch, create, update, patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    # patch: a volume grows; delete: only the claim of a volume whose node was deleted
    verbs: [get, list, patch, delete]
  - apiGroups: [""]
    resources: [pods]
    # patch: an annotation that makes the kubelet sync a changed Secret immediately; delete: a planned restart
    verbs: [list, watch, patch, delete]
  - apiGroups: [""]
    resources: [pods/resize]
    verbs: [patch]
  - apiGroups: [""]
    resources: [limitranges]
    # One of them might refuse the small amounts of a member's init container.
    verbs: [list]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [""]
    resources: [events]
    # Only events contain the reason why a pod is rejected.
    verbs: [list, watch]
---
# Source: quorate/templates/rbac.yaml
# To detect drained nodes, and for the addresses of members behind node ports. Without it, annotate the pods of members with
# quorate.dev/prepare-eviction=true before you drain their node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: default-quorate-nodes
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  # The node to which the volume of a pending member is bound
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: default-quorate-federations
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: default-quorate-federations
subjects:
  - kind: ServiceAccount
    name: quorate
    namespace: default
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: default-quorate-nodes
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: default-quorate-nodes
subjects:
  - kind: ServiceAccount
    name: quorate
    namespace: default
---
# Source: quorate/templates/rbac.yaml
# In the release's own namespace, for every scope: leader election, trust and the mesh Service.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: quorate
  namespace: default
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
rules:
  # A rule for creation cannot be limited to a name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [quorate]
    verbs: [get, update]
  # The CA roots of this cluster, with their keys
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [quorate-site]
    verbs: [get, update]
  # The CA roots of this cluster for others, and those of others that `kubectl quorate mesh connect` copies
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [quorate-bundle, quorate-client-roots]
    verbs: [patch]
  # Standby replicas, which keep copies of backups
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # The endpoint of the mesh Service
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [create]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    resourceNames: [quorate]
    verbs: [patch]
---
# Source: quorate/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: quorate
  namespace: default
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: quorate
subjects:
  - kind: ServiceAccount
    name: quorate
    namespace: default
---
# Source: quorate/templates/metrics-service.yaml
# All agents, for Prometheus: each is a separate target.
apiVersion: v1
kind: Service
metadata:
  name: quorate-metrics
  namespace: default
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/component: metrics
spec:
  type: ClusterIP
  clusterIP: None
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
  ports:
    - name: http
      port: 8080
      protocol: TCP
      targetPort: http
---
# Source: quorate/templates/service.yaml
# Leads other clusters to the active agent. It has no selector: the agent that holds the Lease writes its own address into the
# EndpointSlice of the same name, and standby replicas get no connections.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  namespace: default
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/component: mesh
spec:
  type: ClusterIP
  # Another cluster may prefer the other address family.
  ipFamilyPolicy: PreferDualStack
  ports:
    - name: mesh
      port: 8443
      protocol: TCP
---
# Source: quorate/templates/statefulset.yaml
# Each agent has its own volume with copies of backups, which outlives its pod.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  namespace: default
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/component: agent
spec:
  replicas: 3
  revisionHistoryLimit: 3
  # No client uses the DNS names of single agents.
  serviceName: quorate
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: quorate
  template:
    metadata:
      annotations:
        # The agents read their configuration only at their start. Roots of other clusters are reloaded, so they do not count.
        checksum/config: b166009afd4c0d0b0895cab0820d594977737b58ae11b89eda58acbcc04e9e4c
      labels:
        helm.sh/chart: quorate-0.4.0
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/version: "0.4.0"
        app.kubernetes.io/part-of: quorate
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/component: agent
    spec:
      serviceAccountName: quorate
      automountServiceAccountToken: true
      # Kubernetes derives variables such as QUORATE_PORT from Services; the agent would read them as configuration.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: agent
          image: ghcr.io/quorate/quorate:0.4.0
          imagePullPolicy: IfNotPresent
          # The entry point of the image is the program.
          args: [agent, --config, /etc/quorate/quorate.yaml]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # A later pod can have the same name.
            - name: POD_UID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: QUORATE_ADDRESS
              value: $(POD_IP)
            - name: QUORATE_STATE_DIR
              value: /var/lib/quorate
            # Backups are unpacked here for verification, not in memory.
            - name: TMPDIR
              value: /var/lib/quorate/backups
          ports:
            - name: mesh
              containerPort: 8443
            - name: http
              containerPort: 8080
          # The probes do not depend on quorum, members or other clusters. A standby replica is ready.
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            limits:
              memory: 512Mi
            requests:
              cpu: 50m
              memory: 96Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: config
              mountPath: /etc/quorate
              readOnly: true
            # Not inside /etc/quorate: nothing can be mounted into a read-only folder.
            - name: trust
              mountPath: /etc/quorate-trust
              readOnly: true
            - name: state
              mountPath: /var/lib/quorate
            - name: backups
              mountPath: /var/lib/quorate/backups
      volumes:
        - name: config
          configMap:
            name: quorate-config
        - name: trust
          configMap:
            name: quorate-trust
        # In memory, because it contains private keys.
        - name: state
          emptyDir:
            medium: Memory
            sizeLimit: 256Mi
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: quorate
          # Each revision is spread separately, so that old pods do not block an update.
          matchLabelKeys: [controller-revision-hash]
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: quorate
          # Each revision is spread separately, so that old pods do not block an update.
          matchLabelKeys: [controller-revision-hash]
  volumeClaimTemplates:
    - metadata:
        name: backups
        labels:
          app.kubernetes.io/name: quorate
          app.kubernetes.io/instance: quorate
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
---
# Source: quorate/templates/admissionpolicy.yaml
# Protects the agent's objects against mistakes. It does not stop an attacker: a user who may change an object may also release
# it. Objects of Helm have another managed-by and are not affected.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: default-quorate-protection
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchLabels:
        app.kubernetes.io/managed-by: quorate
    # Not pods: deleting one is the usual way to restart a member, and budgets control evictions.
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [services, configmaps, secrets]
        operations: [UPDATE, DELETE]
      # Storage drivers change claims, and users who need more space.
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [persistentvolumeclaims]
        operations: [DELETE]
      - apiGroups: [apps]
        apiVersions: [v1]
        resources: [statefulsets]
        operations: [UPDATE, DELETE]
      - apiGroups: [discovery.k8s.io]
        apiVersions: [v1]
        resources: [endpointslices]
        operations: [UPDATE, DELETE]
      - apiGroups: [policy]
        apiVersions: [v1]
        resources: [poddisruptionbudgets]
        operations: [UPDATE, DELETE]
      - apiGroups: [networking.k8s.io]
        apiVersions: [v1]
        resources: [networkpolicies]
        operations: [UPDATE, DELETE]
  # The policy does not apply to these users.
  matchConditions:
    - name: not-the-agent
      expression: >-
        !(request.userInfo.username in ["system:serviceaccount:default:quorate"])
    # Controllers (garbage collector, StatefulSets, EndpointSlices, volumes, namespaces, clouds), scheduler and API server
    - name: not-the-control-plane
      expression: >-
        !(request.userInfo.username in ["system:apiserver", "system:kube-controller-manager",
        "system:cloud-controller-manager", "system:kube-scheduler"])
    - name: not-a-kubelet-or-controller
      expression: >-
        !has(request.userInfo.groups) || !request.userInfo.groups.exists(group,
        group in ["system:nodes", "system:serviceaccounts:kube-system"])
    # The forced deletion of a shoot deletes them before the namespace, and then removes their finalizers.
    - name: not-a-deletion-by-gardenlet
      expression: >-
        !(request.userInfo.username == "system:serviceaccount:garden:gardenlet" && request.resource.resource in ["secrets", "configmaps"]
        && (request.operation == "DELETE" || object.?data == oldObject.?data))
  variables:
    - name: wasReleased
      expression: >-
        has(oldObject.metadata.annotations) && "quorate.dev/unprotected" in oldObject.metadata.annotations
        && oldObject.metadata.annotations["quorate.dev/unprotected"] == "true"
    - name: isReleased
      expression: >-
        object != null && has(object.metadata.annotations) && "quorate.dev/unprotected" in object.metadata.annotations
        && object.metadata.annotations["quorate.dev/unprotected"] == "true"
  validations:
    # Either one, so that the annotation can be added and removed.
    - expression: variables.wasReleased || variables.isReleased
      messageExpression: >-
        "quorate keeps " + request.resource.resource + " " + oldObject.metadata.name
        + " as the FederatedEtcd says; if you mean it, annotate it with quorate.dev/unprotected=true first"
      reason: Forbidden
---
# Source: quorate/templates/fence.yaml
# Keeps etcd-druid away from the Etcds that quorate runs: each of its operations begins with a write of the status. It
# also keeps members from being deleted during a move. Like the members, the policy outlives the release.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: default-quorate-fence
  annotations:
    helm.sh/resource-policy: keep
    resources.gardener.cloud/keep-object: "true"
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [druid.gardener.cloud]
        apiVersions: [v1alpha1]
        resources: [etcds/status, etcdcopybackupstasks/status]
        operations: [UPDATE]
      - apiGroups: [apps]
        apiVersions: [v1]
        resources: [statefulsets]
        operations: [UPDATE]
      - apiGroups: [druid.gardener.cloud]
        apiVersions: [v1alpha1]
        resources: [etcds]
        operations: [DELETE]
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [namespaces]
        operations: [DELETE]
  matchConditions:
    # With a dry run the agent tests that the policy is effective.
    - name: not-the-agent
      expression: >-
        request.userInfo.username != "system:serviceaccount:default:quorate" || (has(request.dryRun) && request.dryRun)
  variables:
    - name: finalizers
      expression: >-
        has(oldObject.metadata.finalizers) ? oldObject.metadata.finalizers : []
    - name: optedIn
      expression: >-
        has(namespaceObject.metadata.labels) && "extensions.gardener.cloud/quorate" in namespaceObject.metadata.labels
        && namespaceObject.metadata.labels["extensions.gardener.cloud/quorate"] == "true"
    # The agent has marked it, or it is new.
    - name: fenced
      expression: >-
        "quorate.dev/etcd" in variables.finalizers
        || (variables.optedIn && !("druid.gardener.cloud/etcd-druid" in variables.finalizers))
    - name: replaced
      expression: >-
        has(oldObject.metadata.annotations) && "quorate.dev/replaced" in oldObject.metadata.annotations
    - name: deletesMovingEtcd
      expression: >-
        request.operation == "DELETE" && request.resource.resource == "etcds" && "quorate.dev/etcd" in variables.finalizers
        && has(namespaceObject.metadata.annotations) && "quorate.dev/move" in namespaceObject.metadata.annotations
  validations:
    - expression: >-
        !variables.deletesMovingEtcd || (has(oldObject.status) && has(oldObject.status.conditions)
        && oldObject.status.conditions.exists(c, c.type == "MovedAway" && c.status == "True"))
      message: >-
        quorate runs this etcd, which moves and may have voters in this seed; wait for its condition MovedAway, or, if the
        move has ended in this seed, remove the annotation quorate.dev/move of the namespace
      reason: Forbidden
    - expression: >-
        request.resource.resource != "namespaces" || !has(oldObject.metadata.annotations)
        || !("quorate.dev/move" in oldObject.metadata.annotations)
      message: >-
        quorate runs this etcd, which moves; delete the Etcds of the seed that has no member left, and then remove the
        annotation quorate.dev/move
      reason: Forbidden
    - expression: request.operation != "UPDATE" || request.resource.resource != "etcds" || !variables.fenced
      message: quorate runs this etcd, and only its agent writes the status
      reason: Forbidden
    # etcd-druid would report success without quorate's backups.
    - expression: request.resource.resource != "etcdcopybackupstasks" || !variables.optedIn
      message: quorate copies these backups, and only its agent writes the status
      reason: Forbidden
    - expression: request.resource.resource != "statefulsets" || !variables.replaced || object.spec == oldObject.spec
      message: quorate runs this etcd; these pods would add their former members again
      reason: Forbidden
---
# Source: quorate/templates/admissionpolicy.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: default-quorate-protection
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: default-quorate-protection
  validationActions: [Deny]
---
# Source: quorate/templates/fence.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: default-quorate-fence
  annotations:
    helm.sh/resource-policy: keep
    resources.gardener.cloud/keep-object: "true"
  labels:
    helm.sh/chart: quorate-0.4.0
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: quorate
    app.kubernetes.io/version: "0.4.0"
    app.kubernetes.io/part-of: quorate
    app.kubernetes.io/managed-by: Helm
spec:
  policyName: default-quorate-fence
  validationActions: [Deny]
