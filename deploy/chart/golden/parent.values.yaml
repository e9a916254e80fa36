# What a parent chart keeps under `etcd:`: keys of its own, and names from earlier versions of bitnami/etcd.
name: etcd
host: [http://store.example:2379]
user: shop
prefix: /shop
timeout: 5
auth:
  rbac: { enabled: true, allowNoneAuthentication: false, existingSecret: shop-root }
  tls: { enabled: false }
service: { type: NodePort, port: 12379, peerPort: 2380, nodePorts: { clientPort: 30179 } }
persistence: { storageClass: null, accessMode: ReadWriteOnce }
extraEnvVars:
  - { name: ETCD_HEARTBEAT_INTERVAL, value: "300" }
  - { name: ETCD_MAX_TXN_OPS, value: "256" }
  - { name: ETCD_ELECTION_TIMEOUT, value: "3000" }
disasterRecovery:
  enabled: true
  cronjob: { schedule: "5 * * * *", snapshotHistoryLimit: 4, historyLimit: 2, serviceAccountName: shop-backup }
  pvc: { existingClaim: "{{ .Release.Name }}-snapshots" }
startFromSnapshot: { enabled: true, existingClaim: old-snapshots, snapshotFilename: last.db }
