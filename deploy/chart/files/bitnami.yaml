# What becomes of the values of bitnami/etcd that are not this chart's own: read by templates/_bitnami.tpl and NOTES.txt, and written into
# README.md as a table. Names that mean the same in both charts are not here.

# Another name for the same: what is set there replaces the value of this chart's name.
moved:
  containerPorts.peer: raft.peers.port
  service.nodePorts.client: service.nodePort
  disasterRecovery.enabled: backup.enabled
  disasterRecovery.cronjob.schedule: backup.schedule
  disasterRecovery.cronjob.snapshotHistoryLimit: backup.keep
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
  startFromSnapshot: as `restore`
  disasterRecovery: takes backups; a lost majority is never restored by itself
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
  initialClusterToken: every release has one of its own; `raft.token`
  lifecycleHooks: a stop hands leadership over by itself; `preStopSleepSeconds`
  startupProbe.enabled: "it is always there: a large store takes its time to load"
  defrag: garbage is collected by itself
  volumePermissions: "`podSecurityContext.fsGroup` does it"
  automountServiceAccountToken: &token members get a token if they read their StatefulSet; `raft.targetSize`
  serviceAccount.automountServiceAccountToken: *token
  auth.token: tokens are signed with a key of the cluster's own
  auth.rbac.allowNoneAuthentication: a password decides it
  usePasswordFiles: the password is always a file
  resourcesPreset: "`resources` allows as much as `small`; larger ones are refused"
  maxProcs: "`resources.limits.cpu`"
  pdb.minAvailable: "`pdb.maxUnavailable`, whatever the size is"
  image.debug: "`logLevel: debug`"
  diagnosticMode: "`toolbox.enabled` is a pod with a shell"
  kubeVersion: &nothing nothing here depends on it
  global.security: *nothing
  service.enabled: the Service for clients is always there
  service.ports.peer: &headless the headless Service has the members' ports
  service.ports.metrics: *headless
  service.peerPortNameOverride: *headless
  service.metricsPortNameOverride: *headless
  metrics.useSeparateEndpoint: metrics are on the clients' port and on one of their own
  metrics.podMonitor.namespace: &own it is in the release's namespace
  metrics.prometheusRule.namespace: *own
  metrics.podMonitor.scheme: &plain the port of metrics is plain HTTP
  metrics.podMonitor.tlsConfig: *plain
  metrics.podMonitor.scrapeTimeout: Prometheus' own holds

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
  service.nodePorts.metrics: *inside
  metrics.prometheusRule.rules: monitoring.prometheusRule has rules of its own; bring yours in extraDeploy
