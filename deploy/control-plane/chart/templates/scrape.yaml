{{- if not .Values.masters }}{{ fail "masters is empty: add -f control-plane/monitoring.yaml" }}{{ end }}
{{- range $job, $port := dict "control-plane-balancer" 8405 "control-plane-almadia" 2381 }}
---
# Fixed addresses instead of a ServiceMonitor: they must be known while the API is down.
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata:
  name: {{ $job }}
  labels: { release: {{ quote $.Values.stackRelease }} }
spec:
  scrapeInterval: {{ $.Values.scrapeInterval }}
  staticConfigs:
    {{- range $name, $address := $.Values.masters }}
    - targets: ["{{ $address }}:{{ $port }}"]
      labels: { job: {{ $job }}, master: {{ quote $name }} }
    {{- end }}
{{- end }}
