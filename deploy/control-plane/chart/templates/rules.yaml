{{- $balancer := `job="control-plane-balancer"` }}
{{- $store := `job="control-plane-almadia"` }}
{{- $api := printf `haproxy_server_status{%s, proxy="api-servers", state="UP"}` $balancer }}
{{- $holds := printf `haproxy_server_status{%s, proxy="virtual-ip", state="UP"}` $balancer }}
{{- $alerts := list
  (list "BalancerDown" "warning" (printf `up{%s} == 0` $balancer)
    "HAProxy on {{ $labels.master }} is unreachable, so this master cannot take over the virtual IP.")
  (list "APIServerDown" "warning" (printf `min by (server) (%s) == 0` $api)
    "The API server on {{ $labels.server }} is failing HAProxy's health check.")
  (list "NoAPIServer" "critical" (printf `absent(%s == 1)` $api)
    "No API server is passing HAProxy's health check.")
  (list "VirtualIPUnheld" "critical" (printf `absent(%s == 1)` $holds)
    "No master holds the virtual IP.")
  (list "VirtualIPHeldTwice" "critical" (printf `sum(%s) > 1` $holds)
    "{{ $value }} masters hold the virtual IP at the same time.")
  (list "StoreMemberDown" "warning" (printf `up{%s} unless on (master) etcd_server_has_leader{%s} == 1` $store $store)
    "The Almadia member on {{ $labels.master }} is down or has no leader.")
  (list "StoreNoLeader" "critical" (printf `absent(etcd_server_has_leader{%s} == 1)` $store)
    "The Almadia cluster has no leader.")
  (list "NoControllerManagerLeads" "critical" `absent(leader_election_master_status{name="kube-controller-manager"} == 1)`
    "kube-controller-manager has no leader.")
  (list "NoSchedulerLeads" "critical" `absent(leader_election_master_status{name="kube-scheduler"} == 1)`
    "kube-scheduler has no leader.")
  (list "CertificatesExpiring" "warning"
    (printf `min by (master) (almadia_certificate_expiry_timestamp_seconds{%s}) - time() < %d * 86400` $store (int .Values.certificateDaysMin))
    "A certificate of the Almadia member on {{ $labels.master }} expires in {{ $value | humanizeDuration }}.")
}}
{{- if eq (len .Values.masters) 2 }}
{{- $alerts = append $alerts
  (list "StoreUnprotected" "warning" (printf `almadia_witness_state{%s, state=~"no_failover|degraded|waiting"} == 1` $store)
    "The Almadia member on {{ $labels.master }} has the witness state {{ $labels.state }}.")
}}
{{- end }}
{{- if eq (include "control-plane.failover" .) "pacemaker" }}
{{- $corosync := `job="control-plane-corosync"` }}
{{- $alerts = concat $alerts (list
  (list "CorosyncNodeDown" "warning" (printf `up{%s} unless on (master) ha_cluster_corosync_quorate{%s} == 1` $corosync $corosync)
    "Corosync on {{ $labels.master }} is down or has no quorum, or its exporter is unreachable.")
  (list "CorosyncNoQuorum" "critical" (printf `absent(ha_cluster_corosync_quorate{%s} == 1)` $corosync)
    "No master reports a Corosync quorum. Without quorum, Pacemaker releases the virtual IP.")
) }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels: { release: {{ quote .Values.stackRelease }} }
spec:
  groups:
    - name: control-plane
      rules:
        {{- range $alerts }}
        - alert: ControlPlane{{ index . 0 }}
          expr: {{ index . 2 | squote }}
          for: {{ $.Values.alertAfter }}
          labels: { severity: {{ index . 1 }} }
          annotations:
            summary: {{ index . 3 | quote }}
            description: See "Alerts and dashboard" in Almadia's docs/control-plane.md.
        {{- end }}
