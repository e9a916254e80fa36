# Name and address of each master; `generate` writes them to monitoring.yaml.
masters: {}

# The release of kube-prometheus-stack in this namespace. Its Prometheus selects objects by this name.
stackRelease: monitoring

scrapeInterval: 15s
# How long a fault must last before its alert fires.
alertAfter: 2m
certificateDaysMin: 30

# The way to the stack's Grafana from outside the cluster.
access:
  # None, NodePort, LoadBalancer or Ingress.
  type: None
  # With NodePort; empty lets Kubernetes choose.
  nodePort: null
  # With Ingress.
  host: ""
  ingressClassName: ""
  tlsSecret: ""
  annotations: {}
