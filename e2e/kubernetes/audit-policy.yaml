# Records user, verb and object of every request of the agents and gateways, without its body (rights.rs).
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- level: Metadata
  userGroups: ["system:serviceaccounts:quorate-system"]
