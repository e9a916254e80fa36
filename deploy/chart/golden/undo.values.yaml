# Encrypted continuous backup with its metrics, a restore to a point in time, and quotas.
backup:
  to: s3://backups/almadia
  recipients: [age1example]
  maxRate: 20MiB
  drillSchedule: "@weekly"
  drillIdentitySecret: age
  continuous: { enabled: true, maxSize: 50GiB, exclude: [/registry/events/] }
restore: { from: s3://backups/almadia, toTime: "2026-03-01T09:30:00Z", identitySecret: age }
monitoring: { serviceMonitor: { enabled: true } }
maxClusterVersion: 3
quotas:
  - { preset: kubernetes }
  - { prefix: /tenants/a/, bytes: 1GiB, keys: 1000000, priority: low, writesPerSecond: 50 }
initialRetention: 0
