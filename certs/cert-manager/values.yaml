# The chart asks this issuer for the three roots of the cluster.
mesh:
  issuerRef: {name: company, kind: ClusterIssuer}
