# All agents, for Prometheus: each is a separate target.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.fullname" . }}-metrics
  namespace: {{ include "quorate.namespace" . }}
  {{- include "quorate.annotations" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: metrics
spec:
  type: ClusterIP
  clusterIP: None
  selector:
    {{- include "quorate.selectorLabels" . | nindent 4 }}
  ports:
    - name: http
      port: 8080
      protocol: TCP
      targetPort: http
