# The health of quorate's objects for Argo CD: a patch for its ConfigMap argocd-cm (docs/operate/gitops.md).
data:
  resource.customizations.health.quorate.dev_FederatedEtcd: |
    if obj.status == nil or obj.status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "no agent has read this spec yet"}
    end
    local conditions = {Stalled = {}, Reconciling = {}, Ready = {}}
    for _, condition in ipairs(obj.status.conditions or {}) do
      conditions[condition.type] = condition
    end
    if conditions.Stalled.status == "True" then
      return {status = "Degraded", message = conditions.Stalled.message}
    end
    if conditions.Reconciling.status ~= "False" then
      return {status = "Progressing", message = conditions.Reconciling.message}
    end
    return {status = obj.status.hibernated and "Suspended" or "Healthy", message = conditions.Ready.message}
