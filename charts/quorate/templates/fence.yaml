{{- if and .Values.gardener.enabled (ne .Values.scope "Namespace") }}
{{- $name := printf "%s-fence" (include "quorate.clusterwide" .) }}
{{- $agent := printf "system:serviceaccount:%s:%s" (include "quorate.namespace" .) (include "quorate.serviceAccount" .) }}
{{- $annotations := merge (dict "helm.sh/resource-policy" "keep" "resources.gardener.cloud/keep-object" "true") .Values.commonAnnotations }}
# Keeps etcd-druid away from the Etcds that quorate runs: each of its operations begins with a write of the status. It
# also keeps members from being deleted during a move. Like the members, the policy outlives the release.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  annotations:
    {{- toYaml $annotations | nindent 4 }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    {{- with include "quorate.watch" . | fromJsonArray }}
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values: {{ toJson . }}
    {{- end }}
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
        request.userInfo.username != {{ quote $agent }} || (has(request.dryRun) && request.dryRun)
  variables:
    - name: finalizers
      expression: >-
        has(oldObject.metadata.finalizers) ? oldObject.metadata.finalizers : []
    - name: optedIn
      expression: >-
        {{- with .Values.gardener.namespaceLabel }}
        has(namespaceObject.metadata.labels) && {{ quote . }} in namespaceObject.metadata.labels
        && namespaceObject.metadata.labels[{{ quote . }}] == "true"
        {{- else }}
        true
        {{- end }}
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
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  annotations:
    {{- toYaml $annotations | nindent 4 }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
