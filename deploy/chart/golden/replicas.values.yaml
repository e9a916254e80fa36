# Read replicas, with everything that must include them.
readReplicas: { enabled: true, resources: { limits: { memory: 8Gi } } }
tls: { issuerRef: { name: ca } }
networkPolicy: { enabled: true, egress: true }
monitoring: { serviceMonitor: { enabled: true } }
