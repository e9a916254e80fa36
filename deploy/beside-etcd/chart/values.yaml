image:
  # `localhost` is for images that were imported on the nodes.
  registry: localhost
  repository: almadia/server
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

etcd:
  # The pod uses the node's network, so this is the member on the same node.
  endpoints: ["https://127.0.0.1:2379"]
  # Files on the node. Only these three are mounted, and never the CA's key.
  caFile: /etc/kubernetes/pki/etcd/ca.crt
  certFile: /etc/kubernetes/pki/etcd/healthcheck-client.crt
  keyFile: /etc/kubernetes/pki/etcd/healthcheck-client.key

# With a directory, each control plane node keeps its own archive. With s3://BUCKET/FOLDER, one pod writes the archive.
to: /var/backups/etcd
# Every point of this period stays restorable, as long as it fits within the next two limits.
keepFor: 24h
# Maximum size of the archive; allow for three times etcd's database. Empty for no limit.
maxSize: 25GiB
# Free space that the archive and the commands of `kubectl exec` leave on the node: a size, or a percentage. By default
# the kubelet evicts pods below 15%. Empty selects a reserve that yields on a nearly full volume.
minFreeSpace: 16%
# Prefixes whose changes are not archived. A restore leaves these keys out.
exclude: [/registry/events/, /registry/leases/, /registry/masterleases/]
# age public keys to encrypt the archive to.
recipients: []
# A Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID, AWS_REGION or ALMADIA_USER.
existingSecret: ""
# HOST:PORT on the node at which /metrics is served without authentication. Empty disables it.
metricsAddress: ""
# More flags for `almadia backup follow`, such as --snapshot-every=12h.
extraArgs: []

resources:
  requests: { cpu: 50m, memory: 128Mi }
  limits: { memory: 1Gi }
nodeSelector:
  node-role.kubernetes.io/control-plane: ""
tolerations:
  - { key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule }
