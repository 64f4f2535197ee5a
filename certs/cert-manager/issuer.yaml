# An issuer that signs with the authority in the Secret company-ca, in the namespace of cert-manager.
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata:
  name: company
spec:
  ca:
    secretName: company-ca
