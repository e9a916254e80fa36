---
# Source: almadia/templates/size.yaml
# Separate from the StatefulSet, so that a size change does not modify the pod template and restart every member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: almadia-size
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
data:
  # Number of members that bootstrap the cluster; read only when a member starts without data.
  cluster-size: "1"
  # Target cluster size, for raft.targetSize: file.
  wished-size: "1"
---
# Source: almadia/templates/service-peers.yaml
# DNS names of the members. They must resolve before the pods are ready, because readiness requires a bootstrapped cluster.
apiVersion: v1
kind: Service
metadata:
  name: almadia-peers
  labels:
    app.kubernetes.io/component: peers
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: almadia
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/component: member
  ports:
    - { name: peer, port: 2380, targetPort: peer }
    - { name: client, port: 2379, targetPort: client }
    - { name: metrics, port: 2381, targetPort: metrics }
---
# Source: almadia/templates/service.yaml
apiVersion: v1
kind: Service
metadata:
  name: almadia
  labels:
    app.kubernetes.io/component: client
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: almadia
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/component: member
  ports:
    - name: client
      port: 2379
      targetPort: client
---
# Source: almadia/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: almadia
  labels:
    app.kubernetes.io/component: member
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
  annotations:
    almadia/pod-checksum: sha256-24f5db7343986652
spec:
  replicas: 1
  serviceName: almadia-peers
  podManagementPolicy: Parallel
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: member
  template:
    metadata:
      labels:
        app.kubernetes.io/name: almadia
        app.kubernetes.io/instance: almadia
        app.kubernetes.io/component: member
      annotations:
        # A fixed size is read only at startup, so changing it must restart the members.
        almadia/cluster-size: "1"
    spec:
      serviceAccountName: default
      automountServiceAccountToken: false
      # Otherwise a Service named almadia would add ALMADIA_… variables, which the server reads as settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        {}
      containers:
        - name: almadia
          image: localhost/almadia/server:0.5.0
          imagePullPolicy: IfNotPresent
          args:
            - server
            - --data-dir=/var/lib/almadia/data
            - --peer-port=2380
            - --target-size=fixed
            - --initial-cluster-token=$(POD_NAMESPACE)/almadia
            - --election-timeout=1000
            - --heartbeat-interval=100
            - --listen-client-urls=http://[::]:2379
            - --listen-metrics-urls=http://[::]:2381
            - --log-level=info
            - --log-format=console
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: ALMADIA_PEER_DOMAIN
              value: almadia-peers.$(POD_NAMESPACE).svc.cluster.local
            - name: ALMADIA_CLUSTER_SIZE
              valueFrom: { configMapKeyRef: { name: almadia-size, key: cluster-size } }
            - name: ALMADIA_FORCE_NEW_CLUSTER_FROM
              valueFrom: { configMapKeyRef: { name: almadia-size, key: force-new-cluster-from, optional: true } }
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            failureThreshold: 900
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            failureThreshold: 2
            periodSeconds: 3
            timeoutSeconds: 5
          lifecycle:
            preStop:
              sleep: { seconds: 2 }
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - { name: data, mountPath: /var/lib/almadia }
      volumes:
        - name: data
          emptyDir: {}
---
# Source: almadia/templates/prometheusrule.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: almadia
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  groups:
    - name: almadia
      rules:
        - alert: AlmadiaNoLeader
          expr: (max by (job, namespace) (etcd_server_has_leader{job="almadia-etcd", namespace="default"}) == 0) or (max by (job, namespace) (up{job="almadia-etcd", namespace="default"}) == 0)
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: No member of {{ $labels.job }} has a leader.
            description: Writes and linearizable reads are blocked or failing. A majority of the members is down, cannot communicate, or has stalled disks.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadianoleader
        - alert: AlmadiaAbsent
          expr: absent(up{job="almadia-etcd", namespace="default"})
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: Prometheus has no Almadia targets.
            description: All pods are gone, or service discovery no longer finds them. No other Almadia alert can fire.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaabsent
        - alert: AlmadiaMemberCutOff
          expr: (etcd_server_has_leader{job="almadia-etcd", namespace="default"} == 0) and on (job, namespace) (max by (job, namespace) (etcd_server_has_leader{job="almadia-etcd", namespace="default"}) == 1)
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} has no leader, but other members of {{ $labels.job }} have one."
            description: The member is running but cannot reach a quorum. Check its network connections to its peers. One more failure may make the cluster unavailable.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamembercutoff
        - alert: AlmadiaMemberDown
          expr: max by (job, namespace) (almadia_cluster_voters{job="almadia-etcd", namespace="default"} + almadia_cluster_learners{job="almadia-etcd", namespace="default"}) - on (job, namespace) sum by (job, namespace) (up{job="almadia-etcd", namespace="default"} unless on (job, namespace, instance) (almadia_member_state{job="almadia-etcd", namespace="default", state=~"founding|admission|starting"} == 1)) > 0
          for: 3m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} member(s) of {{ $labels.job }} are down or have not joined the cluster."
            description: A member is stopped, unreachable, or waiting to join. The cluster stays available while it has a quorum, but tolerates fewer failures.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamemberdown
        - alert: AlmadiaMemberWaits
          expr: max by (job, namespace, instance, state) (almadia_member_state{job="almadia-etcd", namespace="default", state=~"founding|admission|starting"}) == 1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} is not serving as a member of {{ $labels.job }} (state: {{ $labels.state }})."
            description: The process is running, but it is waiting to bootstrap a cluster, waiting to join one, or still loading its data. Check its log for the reason.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamemberwaits
        - alert: AlmadiaFollowerLagging
          expr: max by (job, namespace, To) (almadia_peer_behind_seconds{job="almadia-etcd", namespace="default"}) > 5
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: Member {{ $labels.To }} of {{ $labels.job }} has been behind the leader for {{ $value | humanizeDuration }}.
            description: The follower is not keeping up with replication. Check its disk and network. At about 10000 entries behind, it will need a full snapshot.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiafollowerlagging
        - alert: AlmadiaMemberUnhealthy
          expr: max by (job, namespace, instance, problem) (avg_over_time(almadia_health_problem{job="almadia-etcd", namespace="default"}[5m])) > 0.2
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} is unhealthy ({{ $labels.problem }})."
            description: The member has had this problem for more than 20% of the last 5 minutes, and avoids leadership while it lasts. With a stalled or full disk it is not ready, and one more failure may make the cluster unavailable.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamemberunhealthy
        - alert: AlmadiaDiskStalled
          expr: max by (job, namespace, instance) (almadia_wal_unsynced_age_seconds{job="almadia-etcd", namespace="default"}) > 30
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: A WAL write on {{ $labels.instance }} has been waiting for the disk for {{ $value | humanizeDuration }}.
            description: The disk is stalled or full. The member acknowledges no writes, so it does not count towards the quorum.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiadiskstalled
        - alert: AlmadiaClockSkew
          expr: max by (job, namespace) (abs(almadia_peer_clock_skew_seconds{job="almadia-etcd", namespace="default"})) > 1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: The clocks of two members of {{ $labels.job }} differ by {{ $value | humanizeDuration }}.
            description: Members may reject each other's auth tokens, or accept expired ones. Consensus and leases are not affected. Check time synchronization (NTP).
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaclockskew
        - alert: AlmadiaSlowDisk
          expr: histogram_quantile(0.99, sum by (job, namespace, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="almadia-etcd", namespace="default"}[5m]))) > 0.1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: The 99th percentile WAL fsync duration on {{ $labels.instance }} is above 100 ms.
            description: The 99th percentile is {{ $value }} s. Every write waits for an fsync on a majority of the members.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaslowdisk
        - alert: AlmadiaSlowQuorum
          expr: histogram_quantile(0.99, sum by (job, namespace, instance, To, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket{job="almadia-etcd", namespace="default"}[5m]))) > 0.05
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: Communication from {{ $labels.instance }} to member {{ $labels.To }} is slow.
            description: The 99th percentile round-trip time is {{ $value }} s, above 50 ms. Every write waits for a round trip to a majority of the members.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaslowquorum
        - alert: AlmadiaSlowRequests
          expr: histogram_quantile(0.99, sum by (job, namespace, grpc_service, grpc_method, le) (rate(grpc_server_handling_seconds_bucket{job="almadia-etcd", namespace="default", grpc_type="unary", grpc_service=~"etcdserverpb.*"}[5m]))) > 1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: The 99th percentile latency of {{ $labels.grpc_method }} requests to {{ $labels.job }} is above 1 s.
            description: "The 99th percentile is {{ $value }} s. Run `almadia status` or search the log for \"slow request\" to find the cause."
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaslowrequests
        - alert: AlmadiaRequestsFailing
          expr: sum by (job, namespace, grpc_service, grpc_method) (rate(grpc_server_handled_total{job="almadia-etcd", namespace="default", grpc_service=~"etcdserverpb.*", grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m])) / sum by (job, namespace, grpc_service, grpc_method) (rate(grpc_server_handled_total{job="almadia-etcd", namespace="default", grpc_service=~"etcdserverpb.*"}[5m])) > 0.05
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} requests to {{ $labels.job }} are failing."
            description: Only server-side errors are counted. Likely causes are a lost quorum, a full disk, an exhausted memory budget or quota, or a request limit. A leader change alone does not fail requests.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiarequestsfailing
        - alert: AlmadiaFrequentElections
          expr: max by (job, namespace) (increase(etcd_server_leader_changes_seen_total{job="almadia-etcd", namespace="default"}[15m])) >= 4
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} had {{ $value }} leader changes in the last 15 minutes."
            description: Each leader change pauses writes briefly. Heartbeats are probably delayed by the network, slow disks or CPU starvation.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiafrequentelections
        - alert: AlmadiaProposalsFailing
          expr: max by (job, namespace) (increase(etcd_server_proposals_failed_total{job="almadia-etcd", namespace="default"}[15m])) > 5
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} has a high number of failed proposals."
            description: In the last 15 minutes, {{ $value }} writes timed out or were rejected because too many were pending.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaproposalsfailing
        - alert: AlmadiaMemoryGateClosed
          expr: max by (job, namespace, instance) (almadia_gate_closed{job="almadia-etcd", namespace="default", reason="memory"}) == 1
          labels:
            severity: critical
          annotations:
            summary: The memory budget of {{ $labels.instance }} is nearly exhausted.
            description: Puts are rejected unless a majority of the members has enough memory. Delete keys, compact the history, or raise the memory limit. No acknowledged write is lost.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamemorygateclosed
        - alert: AlmadiaMemoryFillingUp
          expr: (almadia_store_index_bytes{job="almadia-etcd", namespace="default"} / (almadia_memory_budget_bytes{job="almadia-etcd", namespace="default"} > 0)) > 0.75
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: The key index of {{ $labels.instance }} uses {{ $value | humanizePercentage }} of the memory budget.
            description: At 85%, the member rejects writes that add data. Delete keys, compact the history, or raise the memory limit.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamemoryfillingup
        - alert: AlmadiaDiskGateClosed
          expr: max by (job, namespace, instance) (almadia_gate_closed{job="almadia-etcd", namespace="default", reason="disk"}) == 1
          labels:
            severity: critical
          annotations:
            summary: The disk of {{ $labels.instance }} is nearly full.
            description: Puts are rejected unless a majority of the members has enough disk space. They resume automatically when space is available. No acknowledged write is lost.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiadiskgateclosed
        - alert: AlmadiaDiskFillingUp
          expr: (predict_linear(almadia_disk_free_bytes{job="almadia-etcd", namespace="default"}[6h], 86400) < 0) and (almadia_disk_free_bytes{job="almadia-etcd", namespace="default"} / almadia_disk_bytes{job="almadia-etcd", namespace="default"} < 0.4)
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: The disk of {{ $labels.instance }} is predicted to be full within 24 hours.
            description: When the disk is nearly full, the member rejects writes that add data. Compact the history, delete keys, or enlarge the volume.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiadiskfillingup
        - alert: AlmadiaHistoryNotRetained
          expr: max by (job, namespace) (almadia_unretained_kubernetes_prefixes{job="almadia-etcd", namespace="default"}) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} does not retain the history of some Kubernetes objects."
            description: Their deletion can be undone only until the next compaction. Retain them, or decline that, with 'almadia retention set'.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiahistorynotretained
        - alert: AlmadiaQuotaReached
          expr: max by (job, namespace, instance) (almadia_gate_closed{job="almadia-etcd", namespace="default", reason="quota"}) == 1
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} has reached --quota-backend-bytes and is rejecting puts."
            description: Delete keys or raise the quota. Puts resume automatically when the size is below the quota.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaquotareached
        - alert: AlmadiaPrefixQuotaNearlyFull
          expr: max by (job, namespace, prefix) (((almadia_quota_used_bytes{job="almadia-etcd", namespace="default"} / (almadia_quota_limit_bytes{job="almadia-etcd", namespace="default"} > 0)) >= 0.8) or ((almadia_quota_used_keys{job="almadia-etcd", namespace="default"} / (almadia_quota_limit_keys{job="almadia-etcd", namespace="default"} > 0)) >= 0.8))
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "Prefix {{ $labels.prefix }} of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its quota."
            description: At the limit, writes that grow the prefix are rejected. Delete keys, or raise the quota with `almadia quota set`.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiaprefixquotanearlyfull
        - alert: AlmadiaReserveInUse
          expr: sum by (job, namespace) (rate(almadia_writes_rejected_total{job="almadia-etcd", namespace="default", cause="low_priority"}[5m])) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} rejects low-priority writes because disk space or memory is short."
            description: Other writes will be rejected next. Find the cause with `almadia du` and `almadia top`.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiareserveinuse
        - alert: AlmadiaDiverged
          expr: max by (job, namespace, instance) (almadia_diverged{job="almadia-etcd", namespace="default"}) == 1 or max by (job, namespace, instance) (etcd_debugging_server_alarms{job="almadia-etcd", namespace="default", alarm_type="CORRUPT"}) == 1
          labels:
            severity: critical
          annotations:
            summary: The data of {{ $labels.instance }} differs from that of the other members of {{ $labels.job }}.
            description: The member rejects clients until it has resynchronized from the majority. If the CORRUPT alarm is active, no majority agrees and manual recovery is required.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiadiverged
        - alert: AlmadiaSegmentDamaged
          expr: max by (job, namespace, instance) (almadia_store_damaged{job="almadia-etcd", namespace="default"}) == 1
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} cannot read part of its data."
            description: A segment file is damaged, and no peer has supplied the affected records. Reads of those records fail on this member.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiasegmentdamaged
        - alert: AlmadiaBackupOld
          expr: (time() - max by (job, namespace) (max_over_time(almadia_last_backup_timestamp_seconds{job="almadia-etcd", namespace="default"}[7d])) > 129600) and on (job, namespace) (time() - min by (job, namespace) (process_start_time_seconds{job="almadia-etcd", namespace="default"}) > 129600)
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} has not been backed up for 36 hours."
            description: No member has served a complete snapshot in that time. Check the backup job, or silence this alert if the cluster needs no backups.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiabackupold
        - alert: AlmadiaBackupFailing
          expr: max by (job, namespace, task) (max_over_time(almadia_backup_job_timestamp_seconds{job="almadia-etcd", namespace="default", result="failure"}[7d])) > max by (job, namespace, task) (max_over_time(almadia_backup_job_timestamp_seconds{job="almadia-etcd", namespace="default", result="success"}[7d]))
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: The last `almadia backup {{ $labels.task }}` of {{ $labels.job }} failed.
            description: Check the log of the backup job for the cause.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiabackupfailing
        # `almadia backup follow` is not a member, so these rules accept any job name. The chart narrows the selector.
        - alert: AlmadiaContinuousBackupLagging
          expr: min by (job, namespace, service) (almadia_backup_follow_lag_seconds{service="almadia-follow", namespace="default"}) > 60
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The continuous backup is {{ $value | humanizeDuration }} behind."
            description: Newer changes cannot be restored or undone from the archive. Check the log of `almadia backup follow` for the cause.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacontinuousbackuplagging
        - alert: AlmadiaContinuousBackupStopped
          expr: count by (job, namespace, service) (max_over_time(almadia_backup_follow_lag_seconds{service="almadia-follow", namespace="default"}[1d])) unless count by (job, namespace, service) (almadia_backup_follow_lag_seconds{service="almadia-follow", namespace="default"})
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The continuous backup has stopped reporting metrics."
            description: Changes are probably no longer archived. Start `almadia backup follow` again before the history is compacted.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacontinuousbackupstopped
        - alert: AlmadiaContinuousBackupGap
          expr: sum by (job, namespace, service) (almadia_backup_follow_gaps_total{service="almadia-follow", namespace="default"} - (almadia_backup_follow_gaps_total{service="almadia-follow", namespace="default"} offset 1h or almadia_backup_follow_gaps_total{service="almadia-follow", namespace="default"} * 0)) > 0
          labels:
            severity: warning
          annotations:
            summary: "The continuous backup has a new gap."
            description: Changes were compacted before they were archived, so an interval cannot be restored. Run `almadia backup list` to see it.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacontinuousbackupgap
        - alert: AlmadiaContinuousBackupFull
          expr: max by (job, namespace, service) (almadia_backup_follow_full{service="almadia-follow", namespace="default"}) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "The continuous backup has no space for new changes or snapshots."
            description: The archive has reached `--max-size`, or its volume is low on space. Free space or raise the limit before the history is compacted.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacontinuousbackupfull
        - alert: AlmadiaContinuousBackupShortened
          expr: sum by (job, namespace, service) (almadia_backup_follow_shortened_total{service="almadia-follow", namespace="default"} - (almadia_backup_follow_shortened_total{service="almadia-follow", namespace="default"} offset 6h or almadia_backup_follow_shortened_total{service="almadia-follow", namespace="default"} * 0)) > 0
          labels:
            severity: warning
          annotations:
            summary: "The continuous backup has dropped its oldest points for lack of space."
            description: The archive reaches back less far than `--keep-for`. Give it more space, or shorten that period.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacontinuousbackupshortened
        - alert: AlmadiaCertificateExpiring
          expr: (min by (job, namespace, instance, purpose) (almadia_certificate_expiry_timestamp_seconds{job="almadia-etcd", namespace="default"}) - time()) < 14 * 86400
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: The {{ $labels.purpose }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
            description: New connections will fail after it expires. Replace the certificate file; the member reloads it without a restart.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacertificateexpiring
        - alert: AlmadiaCertificateExpired
          expr: (time() - min by (job, namespace, instance, purpose) (almadia_certificate_expiry_timestamp_seconds{job="almadia-etcd", namespace="default"})) > 0
          labels:
            severity: critical
          annotations:
            summary: "The {{ $labels.purpose }} certificate of {{ $labels.instance }} expired {{ $value | humanizeDuration }} ago."
            description: The member runs, but new connections that depend on this certificate fail. Replace the file before restarting any member.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiacertificateexpired
        - alert: AlmadiaMembersOnOneHost
          expr: count by (namespace, created_by_name, node) (kube_pod_info{created_by_kind="StatefulSet", created_by_name="almadia", namespace="default"}) > 1
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} members of {{ $labels.created_by_name }} run on node {{ $labels.node }}."
            description: A failure of that node would take down more than one member. This alert requires kube-state-metrics.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiamembersononehost
        - alert: AlmadiaSizeDiffers
          expr: max by (job, namespace) (almadia_cluster_voters{job="almadia-etcd", namespace="default"}) != max by (job, namespace) (almadia_cluster_wished_size{job="almadia-etcd", namespace="default"})
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} has {{ $value }} voting members, which differs from its target size."
            description: A member was added or removed manually, or a member has failed to join or leave. Run `almadia status --cluster` for the reason.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiasizediffers
        - alert: AlmadiaWitnessNoFailover
          expr: max by (job, namespace) (almadia_witness_state{job="almadia-etcd", namespace="default", state="no_failover"}) == 1
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.job }} has a witness, but may not survive the loss of a member."
            description: At least one member could not take over, usually because it cannot use the witness. Run `almadia status --cluster` for the reason.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiawitnessnofailover
        - alert: AlmadiaWitnessDegraded
          expr: max by (job, namespace) (almadia_witness_state{job="almadia-etcd", namespace="default", state="degraded"}) == 1
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: "New writes to {{ $labels.job }} have only one copy."
            description: One of two members is the sole voter. If it stops, the cluster is unavailable, and if its disk is lost, so are those writes. Bring the other member back.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiawitnessdegraded
        - alert: AlmadiaWitnessWaiting
          expr: (max by (job, namespace, instance) (almadia_witness_state{job="almadia-etcd", namespace="default", state="waiting"}) == 1) unless on (job, namespace) (almadia_witness_state{job="almadia-etcd", namespace="default", state="degraded"} == 1)
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} is waiting for the other member of {{ $labels.job }}, which may have newer writes."
            description: The member that took over is down or cannot be scraped, and this member cannot serve without it. Start that member with its data.
            runbook_url: https://github.com/almadia/almadia/blob/main/docs/operating/runbooks.md#almadiawitnesswaiting
---
# Source: almadia/templates/servicemonitor.yaml
# Scrapes every member through the headless Service, including members that are not ready.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: almadia
  labels:
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: almadia
      app.kubernetes.io/instance: almadia
      app.kubernetes.io/component: peers
  endpoints:
    - port: metrics
      path: /metrics
      interval: 15s
      relabelings:
        - replacement: almadia-etcd
          targetLabel: job
---
# Source: almadia/templates/tests/check.yaml
apiVersion: v1
kind: Pod
metadata:
  name: almadia-check
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    almadia-client: "true"
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {}
  initContainers:
    # A test may start together with the cluster and is not restarted, so it waits for a quorum, with a timeout shorter
    # than that of `helm test`.
    - name: wait
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - get
        - almadia-check/1
        - --count
        - --timeout=4m
        - --endpoints=http://almadia:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
  containers:
    - name: test
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - check
        - --endpoints=http://almadia:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
---
# Source: almadia/templates/tests/verify.yaml
apiVersion: v1
kind: Pod
metadata:
  name: almadia-verify
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: almadia
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: almadia
    app.kubernetes.io/version: 0.5.0
    helm.sh/chart: almadia-0.5.0
    almadia-client: "true"
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {}
  initContainers:
    # A test may start together with the cluster and is not restarted, so it waits for a quorum, with a timeout shorter
    # than that of `helm test`.
    - name: wait
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - get
        - almadia-check/1
        - --count
        - --timeout=4m
        - --endpoints=http://almadia:2379
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
  containers:
    - name: test
      image: localhost/almadia/server:0.5.0
      imagePullPolicy: IfNotPresent
      args:
        - verify
        - --lang=es
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: ALMADIA_ENDPOINTS
          value: http://almadia-0.almadia-peers.$(POD_NAMESPACE).svc.cluster.local:2379
      resources:
        requests: { cpu: 50m, memory: 64Mi }
        limits: { memory: 256Mi }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
