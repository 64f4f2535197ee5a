# Lets Karmada judge a FederatedEtcd in each member cluster, and show its conditions (docs/operate/gitops.md).
apiVersion: config.karmada.io/v1alpha1
kind: ResourceInterpreterCustomization
metadata:
  name: federatedetcd
spec:
  target: {apiVersion: quorate.dev/v1alpha1, kind: FederatedEtcd}
  customizations:
    healthInterpretation:
      luaScript: |
        function InterpretHealth(observed)
          if observed.status == nil or observed.status.observedGeneration ~= observed.metadata.generation then
            return false
          end
          local conditions = {}
          for _, condition in ipairs(observed.status.conditions or {}) do
            conditions[condition.type] = condition.status
          end
          return conditions.Reconciling == "False" and conditions.Stalled == "False"
        end
    # observedGeneration becomes the generation that the object has in Karmada, since that of each cluster differs.
    statusReflection:
      luaScript: |
        function ReflectStatus(observed)
          local status = observed.status or {}
          if status.observedGeneration ~= observed.metadata.generation then
            return {observedGeneration = -1}
          end
          local template = (observed.metadata.annotations or {})["resourcetemplate.karmada.io/generation"]
          return {observedGeneration = tonumber(template or -1), conditions = status.conditions, summary = status.summary}
        end
    # The status of the cluster that is furthest behind: stalled, outdated, reconciling or done.
    statusAggregation:
      luaScript: |
        function AggregateStatus(desired, items)
          local worst = -1
          desired.status = {observedGeneration = -1}
          for _, item in ipairs(items or {}) do
            local status, rank = item.status or {observedGeneration = -1}, 2
            if status.observedGeneration == desired.metadata.generation then
              rank = 0
              for _, condition in ipairs(status.conditions or {}) do
                if condition.status == "True" then
                  rank = ({Stalled = 3, Reconciling = 1})[condition.type] or rank
                end
              end
            end
            if rank > worst then
              desired.status, worst = status, rank
            end
          end
          return desired
        end
