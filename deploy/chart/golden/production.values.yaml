# Certificates from the chart's job, a root password, backups in a bucket and a restore from it, in a namespace that denies by default.
tls: { selfSigned: true }
auth: { rbac: { existingSecret: root } }
s3: { endpoint: "https://store.example:9000", existingSecret: s3, caSecret: s3-ca, encryption: AES256 }
backup: { enabled: true, to: s3://backups/almadia, maxRate: 20MiB, drillSchedule: "@weekly" }
restore: { from: s3://backups/almadia, bumpRevision: 1000000000 }
networkPolicy: { egress: true, istioAmbient: true }
toolbox: { enabled: true }
