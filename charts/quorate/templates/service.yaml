# Leads other clusters to the active agent. It has no selector: the agent that holds the Lease writes its own address into the
# EndpointSlice of the same name, and standby replicas get no connections.
{{ include "quorate.service" (dict "name" (include "quorate.fullname" .) "component" "mesh" "service" .Values.mesh.service "root" .) }}
