{{- $auto := and (eq (toString .Values.protection.enabled) "auto") (eq .Values.scope "Cluster") }}
{{- if or $auto (eq (toString .Values.protection.enabled) "true") }}
{{- $name := printf "%s-protection" (include "quorate.clusterwide" .) }}
{{- $agent := printf "system:serviceaccount:%s:%s" (include "quorate.namespace" .) (include "quorate.serviceAccount" .) }}
# Protects the agent's objects against mistakes. It does not stop an attacker: a user who may change an object may also release
# it. Objects of Helm have another managed-by and are not affected.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchLabels:
        app.kubernetes.io/managed-by: quorate
    {{- with include "quorate.watch" . | fromJsonArray }}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values: {{ append . (include "quorate.namespace" $) | uniq | toJson }}
    {{- end }}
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
        !(request.userInfo.username in {{ prepend .Values.protection.exempt $agent | toJson }})
    # Controllers (garbage collector, StatefulSets, EndpointSlices, volumes, namespaces, clouds), scheduler and API server
    - name: not-the-control-plane
      expression: >-
        !(request.userInfo.username in ["system:apiserver", "system:kube-controller-manager",
        "system:cloud-controller-manager", "system:kube-scheduler"])
    - name: not-a-kubelet-or-controller
      expression: >-
        !has(request.userInfo.groups) || !request.userInfo.groups.exists(group,
        group in ["system:nodes", "system:serviceaccounts:kube-system"])
    {{- if .Values.gardener.enabled }}
    # The forced deletion of a shoot deletes them before the namespace, and then removes their finalizers.
    - name: not-a-deletion-by-gardenlet
      expression: >-
        !(request.userInfo.username == "system:serviceaccount:garden:gardenlet" && request.resource.resource in ["secrets", "configmaps"]
        && (request.operation == "DELETE" || object.?data == oldObject.?data))
    {{- end }}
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
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
