# Records user, verb and object of every request, without its body: tests read the requests of an agent from it.
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- level: Metadata
