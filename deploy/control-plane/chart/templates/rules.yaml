{{- $balancer := `job="control-plane-balancer"` }}
{{- $store := `job="control-plane-almadia"` }}
{{- $api := printf `haproxy_server_status{%s, proxy="api-servers", state="UP"}` $balancer }}
{{- $holds := printf `haproxy_server_status{%s, proxy="virtual-ip", state="UP"}` $balancer }}
{{- $alerts := list
  (list "BalancerDown" "warning" (printf `up{%s} == 0` $balancer)
    "HAProxy on {{ $labels.master }} does not answer, so the master cannot take the virtual IP.")
  (list "APIServerDown" "warning" (printf `min by (server) (%s) == 0` $api)
    "A balancer finds the API server on {{ $labels.server }} not ready.")
  (list "NoAPIServer" "critical" (printf `absent(%s == 1)` $api)
    "No balancer has a ready API server.")
  (list "VirtualIPUnheld" "critical" (printf `absent(%s == 1)` $holds)
    "No master holds the virtual IP.")
  (list "VirtualIPHeldTwice" "critical" (printf `sum(%s) > 1` $holds)
    "{{ $value }} masters hold the virtual IP.")
  (list "StoreMemberDown" "warning" (printf `up{%s} unless on (master) etcd_server_has_leader{%s} == 1` $store $store)
    "The member on {{ $labels.master }} is down or has no leader.")
  (list "StoreNoLeader" "critical" (printf `absent(etcd_server_has_leader{%s} == 1)` $store)
    "The store has no leader.")
  (list "NoControllerManagerLeads" "critical" `absent(leader_election_master_status{name="kube-controller-manager"} == 1)`
    "No controller-manager leads.")
  (list "NoSchedulerLeads" "critical" `absent(leader_election_master_status{name="kube-scheduler"} == 1)`
    "No scheduler leads.")
  (list "CertificatesExpiring" "warning"
    (printf `min by (master) (almadia_certificate_expiry_timestamp_seconds{%s}) - time() < %d * 86400` $store (int .Values.certificateDaysMin))
    "Certificates on {{ $labels.master }} end in {{ $value | humanizeDuration }}.")
}}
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
