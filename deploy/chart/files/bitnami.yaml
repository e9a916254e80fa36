# What becomes of the values of bitnami/etcd that are not this chart's own: read by templates/_bitnami.tpl and NOTES.txt, and written into
# README.md as a table. Names that mean the same in both charts are not here.

# Another name for the same: what is set there replaces the value of this chart's name.
moved:
  containerPorts.peer: raft.peers.port
  service.port: service.ports.client
  service.nodePorts.client: service.nodePort
  disasterRecovery.enabled: backup.enabled
  disasterRecovery.cronjob.schedule: backup.schedule
  disasterRecovery.cronjob.snapshotHistoryLimit: backup.keep
  disasterRecovery.cronjob.serviceAccountName: backup.serviceAccountName
  disasterRecovery.pvc.existingClaim: backup.volume.existingClaim
  disasterRecovery.pvc.size: backup.volume.size
  disasterRecovery.pvc.storageClassName: backup.volume.storageClass
  global.imageRegistry: image.registry
  global.storageClass: persistence.storageClass
  metrics.podMonitor.enabled: monitoring.serviceMonitor.enabled
  metrics.podMonitor.interval: monitoring.serviceMonitor.interval
  metrics.podMonitor.additionalLabels: monitoring.serviceMonitor.labels
  metrics.podMonitor.relabelings: monitoring.serviceMonitor.relabelings
  metrics.prometheusRule.enabled: monitoring.prometheusRule.enabled
  metrics.prometheusRule.additionalLabels: monitoring.prometheusRule.labels

# Does here what it does there; the templates know it by that name.
understood:
  auth.client, auth.peer: "as in `tls.client` and `tls.peer`; the certificates must name this chart's Services, and `useAutoTLS` is refused"
  global.imagePullSecrets: besides `image.pullSecrets`
  global.defaultStorageClass: where `persistence.storageClass` is empty
  global.compatibility.openshift.adaptSecurityContext: as in `openshift.enabled`
  livenessProbe.enabled, readinessProbe.enabled: false leaves the probe out
  "metrics.enabled, metrics.podAnnotations": annotations by which a Prometheus finds the pods; metrics are always there
  auth.rbac.create, auth.rbac.enabled: true needs a password, as none is drawn; false leaves a given one unused
  auth.rbac.allowNoneAuthentication: false is refused unless a password is in use
  extraEnvVars: "`ETCD_HEARTBEAT_INTERVAL` and `ETCD_ELECTION_TIMEOUT` replace the defaults in `raft`; `ETCD_ROOT_PASSWORD` is refused"
  service.nodePorts.clientPort: "`service.nodePort`, unless the type is ClusterIP"
  startFromSnapshot: "as `restore`. That chart's snapshots have mode 0600 and belong to user 1001: set `podSecurityContext.runAsUser: 1001`, and keep it"
  disasterRecovery: takes backups, with the defaults of `backup` (every 6 hours, not every 30 minutes); a lost majority is never restored by itself
  "hostAliases, schedulerName, runtimeClassName, shareProcessNamespace": fields of the pods
  "extraVolumeClaimTemplates, persistence.selector": more claims, and which volumes may serve them
  "service.clusterIP, .externalIPs, .externalTrafficPolicy, .extraPorts, .loadBalancerClass, .loadBalancerIP, .loadBalancerSourceRanges, .sessionAffinity, .sessionAffinityConfig, .clientPortNameOverride": fields of the Service for clients
  "networkPolicy.extraIngress, .ingressNSMatchLabels, .ingressNSPodMatchLabels": who else may come in
  serviceAccount.labels: labels of the ServiceAccount

# Has no meaning here: the notes after the install name those that are set.
ignored:
  removeMemberOnContainerTermination: &members members join, leave and heal by themselves
  initialClusterState: *members
  preUpgradeJob: *members
  preUpgrade: *members
  initialClusterToken: every release has one of its own; `raft.token`
  lifecycleHooks: a stop hands leadership over by itself; `preStopSleepSeconds`
  startupProbe.enabled: "it is always there: a large store takes its time to load"
  defrag: garbage is collected by itself
  volumePermissions: "`podSecurityContext.fsGroup` does it, except on hostPath volumes"
  automountServiceAccountToken: &token members get a token if they read their StatefulSet; `raft.targetSize`
  serviceAccount.automountServiceAccountToken: *token
  auth.token: &signed tokens are signed with a key of the cluster's own
  auth.rbac.token: *signed
  auth.rbac.allowNoneAuthentication: true does not open a store that has a password
  usePasswordFiles: the password is always a file
  resourcesPreset: "`resources` allows as much as `small`; larger ones are refused"
  maxProcs: "`resources.limits.cpu`"
  pdb.minAvailable: "`pdb.maxUnavailable`, whatever the size is"
  image.debug: &debug "`logLevel: debug`"
  debug: *debug
  disasterRecovery.debug: *debug
  persistence.accessMode: "`persistence.accessModes`"
  diagnosticMode: "`toolbox.enabled` is a pod with a shell"
  kubeVersion: &nothing nothing here depends on it
  global.security: *nothing
  service.enabled: the Service for clients is always there
  service.ports.peer: &headless the headless Service has the members' ports
  service.peerPort: *headless
  service.peer: *headless
  service.ports.metrics: *headless
  service.peerPortNameOverride: *headless
  service.metricsPortNameOverride: *headless
  metrics.useSeparateEndpoint: metrics are on the clients' port and on one of their own
  metrics.podMonitor.namespace: &own it is in the release's namespace
  metrics.prometheusRule.namespace: *own
  metrics.podMonitor.scheme: &plain the port of metrics is plain HTTP
  metrics.podMonitor.tlsConfig: *plain
  metrics.podMonitor.scrapeTimeout: Prometheus' own holds
  disasterRecovery.cronjob.snapshotsDir: backups are at the top of their volume
  disasterRecovery.cronjob.nodeSelector: &placed jobs take the members' setting
  disasterRecovery.cronjob.tolerations: *placed
  disasterRecovery.cronjob.podSecurityContext: *placed
  disasterRecovery.cronjob.containerSecurityContext: *placed
  disasterRecovery.cronjob.historyLimit: &patched "`patches` can change the CronJob"
  disasterRecovery.cronjob.podAnnotations: *patched
  disasterRecovery.cronjob.podLabels: *patched
  disasterRecovery.cronjob.resources: *patched
  disasterRecovery.cronjob.resourcesPreset: *patched
  name: &parent a parent chart keeps it under `etcd:` for its own use
  host: *parent
  user: *parent
  password: *parent
  prefix: *parent
  timeout: *parent
  externalUrl: *parent
  auth.tls: *parent
  localpvScConfig: *parent
  persistence.reclaimPolicy: *parent

# Refused where it is set, with these words.
refused:
  namespaceOverride: say --namespace at the install instead
  configuration: &settings write its settings as extraEnvVars (ETCD_…) or extraArgs
  existingConfigmap: *settings
  command: the image holds one program; extraArgs adds arguments to it
  args: the chart's arguments are needed; extraArgs adds to them
  customLivenessProbe: &probes the image has no shell to ask with; set livenessProbe, readinessProbe and startupProbe, or use patches
  customReadinessProbe: *probes
  customStartupProbe: *probes
  podAffinityPreset: write the rule in affinity
  nodeAffinityPreset.type: write the rule in nodeSelector or affinity
  service.nodePorts.peer: &inside only the clients' port can be opened to the outside
  service.nodePorts.peerPort: *inside
  service.nodePorts.metrics: *inside
  client.secureTransport: write it as auth.client.secureTransport
  peer.secureTransport: write it as auth.peer.secureTransport
  disasterRecovery.cronjob.command: the image has no shell; leave it out, and set backup.to for S3
  disasterRecovery.pvc.subPath: leave it out, and give each cluster a claim of its own
  metrics.prometheusRule.rules: monitoring.prometheusRule has rules of its own; bring yours in extraDeploy

# Names from early versions of that chart: refused even where false, all in one line.
outdated:
  statefulset: move its keys to the top level, updateStrategy to updateStrategy.type
  etcd: move its keys to the top level
  securityContext: rename it to podSecurityContext
  allowNoneAuthentication: move it to auth.rbac
  pdb.enabled: rename it to pdb.create
  metrics.serviceMonitor: rename it to metrics.podMonitor
