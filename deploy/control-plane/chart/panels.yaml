# The dashboard, four panels a row. One without a unit shows a name.
- { title: Holds the virtual IP, by: master, expr: 'haproxy_server_status{job="control-plane-balancer", proxy="virtual-ip", state="UP"} == 1' }
- { title: Leads the store, by: master, expr: 'etcd_server_is_leader{job="control-plane-almadia"} == 1' }
- { title: Leading controller-manager, by: instance, expr: 'leader_election_master_status{name="kube-controller-manager"} == 1' }
- { title: Leading scheduler, by: instance, expr: 'leader_election_master_status{name="kube-scheduler"} == 1' }
- title: Ready API servers behind each balancer
  by: master
  unit: short
  expr: sum by (master) (haproxy_server_status{job="control-plane-balancer", proxy="api-servers", state="UP"})
- title: Connections to each API server
  by: server
  unit: short
  expr: sum by (server) (haproxy_server_current_sessions{job="control-plane-balancer", proxy="api-servers"})
- title: Connections to each member
  by: server
  unit: short
  expr: sum by (server) (haproxy_server_current_sessions{job="control-plane-balancer", proxy="store"})
- title: Certificates end in
  by: master
  unit: s
  expr: min by (master) (almadia_certificate_expiry_timestamp_seconds{job="control-plane-almadia"}) - time()
- title: Entries committed
  by: master
  unit: ops
  expr: rate(etcd_server_proposals_committed_total{job="control-plane-almadia"}[2m])
- title: Sync of the log, p99
  by: master
  unit: s
  expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="control-plane-almadia"}[2m]))
- { title: Memory of each member, by: master, unit: bytes, expr: 'process_resident_memory_bytes{job="control-plane-almadia"}' }
- { title: Disk left, by: master, unit: bytes, expr: 'almadia_disk_free_bytes{job="control-plane-almadia"}' }
