# All values of this chart. A comment that begins with `--` is the value's description in README.md.
# After a change, run `UPDATE=1 scripts/chart/check.sh`.

# -- Number of members. It can be changed at any time, also with `kubectl scale`; use an odd number, or 2 with a
# `witness`. `null` leaves the count to an autoscaler: an upgrade keeps the current count, and an install starts with
# one member
replicaCount: 3
# -- Replaces the chart's name in object names
nameOverride: ""
# -- Replaces the whole name of the objects
fullnameOverride: ""
# -- DNS domain of the Kubernetes cluster
clusterDomain: cluster.local
# -- Labels added to every object
commonLabels: {}
# -- Annotations added to every object
commonAnnotations: {}

image:
  # -- Image registry; `localhost` is for images that were imported on the nodes
  registry: localhost
  # -- Repository of the server image
  repository: almadia/server
  # -- Image tag; defaults to the chart's appVersion
  tag: ""
  # -- Image digest (`sha256:…`); overrides the tag
  digest: ""
  # -- Image pull policy: Always, IfNotPresent or Never
  pullPolicy: IfNotPresent
  # -- Names of image pull Secrets
  pullSecrets: []

raft:
  # -- UUID that distinguishes this deployment from others; derived from the token if empty
  group: ""
  # -- `--initial-cluster-token`; defaults to NAMESPACE/NAME
  token: ""
  # -- Mount path of the data volume
  dataStoragePath: /var/lib/almadia
  peers:
    # -- Number of members, starting at ordinal 0, that bootstrap the cluster; defaults to the replica count
    size: null
    # -- Peer URL of each member, with `%d` for the ordinal; defaults to the pod's name in the headless Service
    pattern: ""
    # -- Peer port
    port: 2380
  # -- Source of the target cluster size: `statefulset` (the replica count, read through a read-only Role), `file` (a
  # mounted ConfigMap) or `fixed`
  targetSize: statefulset
  # -- `--election-timeout` in milliseconds
  electionTimeout: 1000
  # -- `--heartbeat-interval` in milliseconds
  heartbeatInterval: 100
# -- `--leader-priority` of each member, by ordinal. With `[10, 5]`, pod 0 leads while it is healthy, and otherwise pod
# 1. Members that are not listed have priority 0
leaderPriority: []

# -- Log level: debug, info, warn or error
logLevel: info
# -- Log format: console, json (with etcd's fields) or json-nested
logFormat: console
# -- `--auto-compaction-mode`: periodic or revision. If empty, compaction is left to clients such as kube-apiserver
# until the history nearly fills the volume
autoCompactionMode: ""
# -- `--auto-compaction-retention`, for example `1h` or `1000`
autoCompactionRetention: ""
# -- `--initial-retention`: how long deleted Kubernetes objects are kept for undo, for example `72h`; 0 keeps none. If
# empty, a new cluster keeps them for a day. Once a policy is set, only `almadia retention set` changes it
initialRetention: ""
# -- `--initial-retention-prefixes`: the prefixes to retain. If empty, the members look for Kubernetes objects
initialRetentionPrefixes: []
# -- `--quota-backend-bytes`: maximum size of the current keys and values; 0 disables the quota
quotaBackendBytes: 0
# -- `--max-cluster-version`: set it to the current cluster version before an upgrade to keep a rollback possible; 0
# means no limit
maxClusterVersion: 0
# -- Quotas by prefix, which a Job applies at each change, for example `[{prefix: /a/, bytes: 1GiB, keys: 100000,
# priority: low, writesPerSecond: 50}, {preset: kubernetes}]`
quotas: []
# -- Also delete the quotas that `quotas` does not list, including those that were set with `almadia quota set`
pruneQuotas: false

faultInjection:
  # -- Enable the API that isolates or kills members. For test environments only. If disabled, `helm test` skips the
  # tests that need it
  enabled: false

tls:
  # -- Enable client and peer TLS with certificates that a Job issues and renews. An `existingSecret` takes precedence
  selfSigned: false
  # -- Enable client and peer TLS with certificates from this cert-manager issuer: `{name: …, kind: Issuer}`. The issuer
  # must provide `ca.crt`
  issuerRef: {}
  # -- Validity of the issued certificates, in days
  days: 90
  # -- Additional host names or IP addresses for the server certificate
  extraHosts: []
  client:
    # -- Name of a Secret with the server certificate for client connections
    existingSecret: ""
    # -- Key of the certificate in that Secret
    certFile: tls.crt
    # -- Key of the private key in that Secret
    keyFile: tls.key
    # -- Key of the CA certificate in that Secret
    caFile: ca.crt
    # -- Require client certificates signed by that CA (`--client-cert-auth`)
    requireClientCertificate: false
    # -- Name of a Secret with the client certificate (`tls.crt`, `tls.key`, `ca.crt`) for `helm test` and the toolbox;
    # defaults to `existingSecret`
    testSecret: ""
  peer:
    # -- Name of a Secret with the certificate for peer connections
    existingSecret: ""
    # -- Key of the certificate in that Secret
    certFile: tls.crt
    # -- Key of the private key in that Secret
    keyFile: tls.key
    # -- Key of the CA certificate in that Secret
    caFile: ca.crt
    # -- Require peer certificates signed by that CA (`--peer-client-cert-auth`)
    requireClientCertificate: true

auth:
  rbac:
    # -- Name of a Secret with the root password. If set, members serve clients only with authentication enabled
    existingSecret: ""
    # -- Key of the password in that Secret; defaults to `etcd-root-password`
    existingSecretPasswordKey: ""
    # -- Root password, as an alternative to `existingSecret`
    rootPassword: ""

backup:
  # -- Create a CronJob that takes backups
  enabled: false
  # -- Backup schedule, in cron format
  schedule: "0 */6 * * *"
  # -- Number of backups to keep
  keep: 28
  # -- Maximum bytes per second at which a snapshot is read from a member, for example `20MiB`; no limit if empty
  maxRate: ""
  # -- Backup destination, `s3://BUCKET/FOLDER`; use a separate folder for each cluster. If empty, backups go to a
  # volume
  to: ""
  # -- Schedule of a Job that tests the newest backup by restoring it into a temporary directory; disabled if empty
  drillSchedule: ""
  # -- Existing ServiceAccount for the backup Jobs, for example for workload identity
  serviceAccountName: ""
  # -- age public keys (`age1…`) to encrypt all backups to; not encrypted if empty
  recipients: []
  # -- Existing Secret with an age private key under `identity`; only the drill of encrypted backups needs it
  drillIdentitySecret: ""
  continuous:
    # -- Run `almadia backup follow`, which archives every change to `backup.to`, for undo and point-in-time restore
    enabled: false
    # -- How far back a restore must be possible
    keepFor: 7d
    # -- Maximum size of the archive, for example `50GiB`, at which its oldest points are dropped; no limit if empty
    maxSize: ""
    # -- Key prefixes that are not archived, for example `/registry/events/`
    exclude: []
    # -- Resources of its container; defaults to those of the backup Jobs
    resources: {}
  volume:
    # -- Existing PersistentVolumeClaim for backups. If empty, the chart creates one and keeps it after an uninstall
    existingClaim: ""
    # -- Storage class of the backup volume; defaults to `persistence.storageClass`
    storageClass: ""
    # -- Access modes of the backup volume
    accessModes: [ReadWriteOnce]
    # -- Size of the backup volume
    size: 8Gi

restore:
  # -- Start a new cluster from this Almadia or etcd snapshot, or from the newest backup in this folder: `s3://…`, or a
  # path on `existingClaim`
  from: ""
  # -- PersistentVolumeClaim that contains the backup; every member mounts it
  existingClaim: ""
  # -- Attach that claim read-only, as a ReadOnlyMany volume may require. `fsGroup` then has no effect, so the backup
  # must already be readable by the members' user
  readOnlyClaim: false
  # -- Amount added to the restored revision, so that watching clients list again
  bumpRevision: 0
  # -- Restore a continuous backup to this time, with a time zone: `2026-03-01T09:30:00Z`
  toTime: ""
  # -- Restore a continuous backup to this revision; 0 means the newest
  toRevision: 0
  # -- Existing Secret with the age private key of an encrypted backup under `identity`
  identitySecret: ""

recovery:
  # -- After a majority of the volumes is lost: the member that forms a new cluster at its next start, as `NAME@CLUSTER`
  # from its log. Changing this value does not restart any pod
  survivor: ""

s3:
  # -- URL of the S3 service for `backup` and `restore`; defaults to AWS
  endpoint: ""
  # -- Use virtual-hosted-style requests, with the bucket in the host name instead of the path
  virtualHostedStyle: false
  # -- S3 region
  region: ""
  # -- Name of a Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`
  existingSecret: ""
  # -- Name of a Secret with the CA certificate (`ca.crt`) of the S3 service
  caSecret: ""
  # -- Server-side encryption: AES256 or aws:kms; defaults to the bucket's setting
  encryption: ""
  # -- KMS key ID, for aws:kms encryption
  kmsKeyId: ""

containerPorts:
  # -- Client port
  client: 2379
  # -- Port for metrics and probes; it never uses TLS
  metrics: 2381

service:
  # -- Type of the client Service: ClusterIP, NodePort or LoadBalancer
  type: ClusterIP
  ports:
    # -- Port of the client Service
    client: 2379
  # -- Node port, for the types NodePort and LoadBalancer
  nodePort: null
  # -- Annotations of the client Service
  annotations: {}
  # -- SingleStack, PreferDualStack or RequireDualStack; if empty, the Kubernetes cluster's default applies
  ipFamilyPolicy: ""
  # -- IP families (IPv4, IPv6) in order of preference; if empty, the Kubernetes cluster's default applies
  ipFamilies: []
  headless:
    # -- Annotations of the headless Service
    annotations: {}

leaderService:
  # -- Create a Service `…-leader` that selects the leader. Members then label their own pods, so their Role allows
  # `patch` on those pods. Clients rarely need it, because every member accepts every request
  enabled: false

witness:
  # -- `s3://BUCKET/PREFIX` or `etcd://HOST:PORT,…/PREFIX`. With `replicaCount: 2`, it lets either member continue
  # alone. The store must not depend on the members' nodes
  url: ""
  # -- Name of a Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, or for etcd, with the `password` of `user`
  existingSecret: ""
  # -- User name for an etcd:// witness
  user: ""
  # -- Name of a Secret with the CA certificate (`ca.crt`) of the store; it enables TLS for an etcd:// witness
  caSecret: ""
  # -- Name of a Secret with the client certificate (`tls.crt` and `tls.key`) for an etcd:// witness
  clientCertSecret: ""
  s3:
    # -- URL of the witness's S3 service; defaults to AWS
    endpoint: ""
    # -- Region of the witness's bucket
    region: ""
    # -- Put the bucket in the host name instead of the path
    virtualHostedStyle: false

readReplicas:
  # -- Create a StatefulSet and a Service `…-replica` for read replicas: members that serve all requests but never vote.
  # They share the other settings of the voters, such as TLS, persistence and placement
  enabled: false
  # -- Number of read replicas, at most 9. It can be changed at any time; scale to 0 before disabling them
  replicaCount: 2
  # -- Resource requests and limits of each read replica; defaults to `resources`
  resources: {}

persistence:
  # -- Give each member a persistent volume. If disabled, a recreated pod joins automatically as a new member
  enabled: true
  # -- Storage class; empty selects the default class, and `-` selects none
  storageClass: ""
  # -- Access modes of the volumes
  accessModes: [ReadWriteOnce]
  # -- Size of each volume
  size: 8Gi
  # -- Annotations of the PersistentVolumeClaims
  annotations: {}
  # -- Labels of the PersistentVolumeClaims
  labels: {}
persistentVolumeClaimRetentionPolicy:
  # -- Whether to Retain or Delete the claims when the release is uninstalled
  whenDeleted: Retain
  # -- Whether to Retain or Delete the claims after a scale-down. Delete requires `raft.targetSize: statefulset`, with
  # which a member leaves the cluster before its pod terminates
  whenScaled: Retain

# -- Resource requests and limits of each member. The memory budget is derived from the memory limit
resources:
  requests: { cpu: 100m, memory: 256Mi }
  limits: { memory: 1Gi }
# -- Priority class of the members
priorityClassName: ""
# -- Seconds before a terminating pod is killed; a member shuts down in less than 10
terminationGracePeriodSeconds: 30
# -- Seconds to wait before SIGTERM, so that Services stop sending new connections to the pod; requires Kubernetes 1.30
preStopSleepSeconds: 2
# -- Seconds that a member must be ready before a rolling update continues
minReadySeconds: 5
# -- Update strategy of the StatefulSet
updateStrategy: { type: RollingUpdate }
# -- Reject an upgrade that would restart a member that is needed for the quorum
guardQuorum: true
# -- OrderedReady works only for a single member. Parallel is safe: a cluster is bootstrapped only when every initial
# member has reported that it has no data
podManagementPolicy: Parallel

startupProbe:
  # -- Seconds between startup probes
  periodSeconds: 2
  # -- Failed startup probes before a restart; the default allows half an hour to load a large database
  failureThreshold: 900
livenessProbe:
  # -- Seconds between liveness probes. Liveness does not depend on a quorum
  periodSeconds: 10
  # -- Timeout of a liveness probe
  timeoutSeconds: 5
  # -- Failed liveness probes before a restart
  failureThreshold: 6
readinessProbe:
  # -- Seconds between readiness probes. A member is ready when it has caught up, has a leader, and its disk is neither
  # stalled nor full
  periodSeconds: 3
  # -- Timeout of a readiness probe
  timeoutSeconds: 5
  # -- Failed readiness probes before the pod is marked not ready
  failureThreshold: 2

pdb:
  # -- Create a PodDisruptionBudget
  create: true
  # -- Maximum number of members that may be evicted at the same time
  maxUnavailable: 1

# -- Anti-affinity between members: `hard` requires different nodes, `soft` prefers them, and empty disables the rule
podAntiAffinityPreset: soft
topologySpread:
  # -- Spread the members across zones
  enabled: true
  # -- Node label that identifies the zone
  topologyKey: topology.kubernetes.io/zone
  # -- ScheduleAnyway or DoNotSchedule
  whenUnsatisfiable: ScheduleAnyway
# -- Custom constraints; they replace `topologySpread`
topologySpreadConstraints: []
# -- Custom affinity; it replaces `podAntiAffinityPreset`
affinity: {}
# -- Node selector of the members, the `helm test` pods and the toolbox
nodeSelector: {}
# -- Tolerations of the pods
tolerations: []

# -- Labels of the pods
podLabels: {}
# -- Annotations of the pods
podAnnotations: {}
# -- Security context of the pods
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
# -- Security context of the containers
containerSecurityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
openshift:
  # -- Let OpenShift's security context constraints assign users and groups; with `networkPolicy.egress`, also allow
  # OpenShift's DNS port
  enabled: false

serviceAccount:
  # -- Create a ServiceAccount for the members
  create: true
  # -- Name of the ServiceAccount; with `create: false`, the name of an existing one
  name: ""
  # -- Annotations of the ServiceAccount
  annotations: {}
rbac:
  # -- Create the Role that lets members `get` and `watch` their own StatefulSet (with `raft.targetSize: statefulset`)
  # and label their pods (with `leaderService.enabled`)
  create: true

networkPolicy:
  # -- Create a NetworkPolicy that allows only members to connect to the peer port
  enabled: true
  # -- Allow connections to the client and metrics ports from anywhere; if false, only from `clients` and `scrapers`
  allowExternal: true
  # -- NetworkPolicyPeers that may connect as clients, with `allowExternal: false`. Pods with the label NAME-client:
  # "true" are always allowed
  clients: []
  # -- NetworkPolicyPeers that may scrape metrics, with `allowExternal: false`
  scrapers: []
  # -- Allow egress from the release's pods to the members and to the ports of DNS, the Kubernetes API,
  # `s3.endpoint` and a tracing collector in `extraArgs` or `extraEnvVars`; for namespaces that deny egress by default
  egress: false
  # -- Additional egress rules
  extraEgress: []
  # -- Open port 15008 for Istio's ambient mode. Its tunnel reaches every port, so use peer TLS or an AuthorizationPolicy
  istioAmbient: false

monitoring:
  # -- Prometheus job name, which the alerts also select; defaults to the Service's name. Rules and dashboards written
  # for etcd need `etcd` in the name; `almadia-etcd` works for both
  job: ""
  serviceMonitor:
    # -- Create a ServiceMonitor for the Prometheus operator. It needs no TLS configuration, because the metrics port
    # always uses plain HTTP
    enabled: false
    # -- Scrape interval
    interval: 15s
    # -- Labels by which Prometheus selects the ServiceMonitor
    labels: {}
    # -- Relabelings in the operator's format; to change the job name, use `monitoring.job`
    relabelings: []
  prometheusRule:
    # -- Create a PrometheusRule with the alerts
    enabled: false
    # -- Labels by which Prometheus selects the PrometheusRule
    labels: {}
  dashboard:
    # -- Create a ConfigMap with the dashboard, for the Grafana sidecar
    enabled: false
    # -- Labels by which the sidecar selects the ConfigMap
    labels: { grafana_dashboard: "1" }
    # -- Annotations of the ConfigMap, for example the Grafana folder
    annotations: {}

# -- Additional server arguments, appended to those of the chart
extraArgs: []
# -- Additional environment variables for the server
extraEnvVars: []
# -- Name of a ConfigMap with additional environment variables
extraEnvVarsCM: ""
# -- Name of a Secret with additional environment variables
extraEnvVarsSecret: ""
# -- Additional volumes of the pods
extraVolumes: []
# -- Additional volume mounts of the server container
extraVolumeMounts: []
# -- Sidecar containers
sidecars: []
# -- Additional init containers
initContainers: []
# -- Additional objects to deploy, as YAML strings or maps; templates in them are rendered
extraObjects: []
# -- Alias of `extraObjects`
extraDeploy: []
# -- Patches to any rendered object, as a list of `{kind, name (optional), patch}`. Maps are merged and lists are
# replaced
patches: []

tests:
  # -- Output language of the acceptance suite: es or en
  lang: es
  # -- Make `helm test` kill the leader and partition the network while clients write; requires
  # `faultInjection.enabled`. Tests that need Kubernetes permissions (lost disk, scaling, full disk) are reported as
  # skipped
  disruptive: false
toolbox:
  # -- Deploy a pod for `kubectl exec` with a shell, `almadia`, the acceptance suite and `etcdctl`
  enabled: false
  # -- Repository of the toolbox image
  repository: almadia/client
  # -- Tag of the toolbox image; defaults to the server's tag
  tag: ""
