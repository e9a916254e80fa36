# Five members of which three founded the cluster, the size in a mounted file, dual stack, another DNS domain.
replicaCount: 5
fullnameOverride: store
clusterDomain: k8s.example
raft:
  group: 6f1f7a0e-92c5-4a38-9d0f-4b2c6a3a1b11
  dataStoragePath: /data
  # The earlier name of targetSize.
  wishedSize: file
  peers: { size: 3, port: 7380, pattern: "http://store-%d.store-peers:7380" }
service: { type: LoadBalancer, ipFamilyPolicy: PreferDualStack, ipFamilies: [IPv6, IPv4], annotations: { example.com/internal: "true" }, ports: { client: 443 } }
containerPorts: { client: 7379, metrics: 7381 }
logFormat: json
autoCompactionMode: periodic
autoCompactionRetention: 1h
quotaBackendBytes: 8589934592
persistence: { storageClass: "-", size: 20Gi, labels: { tier: store } }
initialRetention: 72h
initialRetentionPrefixes: [/registry, /app]
