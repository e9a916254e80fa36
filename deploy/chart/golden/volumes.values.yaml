# Certificates from cert-manager, a given password, backups on a volume, and a snapshot of etcd by bitnami's names.
tls: { issuerRef: { name: ca, kind: ClusterIssuer }, extraHosts: [store.example, 192.0.2.1] }
auth: { rbac: { rootPassword: "not: $(secret)" } }
disasterRecovery: { enabled: true, cronjob: { snapshotHistoryLimit: 3 } }
startFromSnapshot: { enabled: true, existingClaim: old, snapshotFilename: etcd.db }
extraObjects: [{ apiVersion: v1, kind: ConfigMap, metadata: { name: "{{ .Release.Name }}-extra" } }]
