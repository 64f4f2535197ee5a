# The agents take their roots from the Secrets quorate-agent-ca, quorate-peer-ca and quorate-client-ca.
mesh:
  providedRoots: true
