{{- include "almadia.values" . }}
{{- define "almadia.serviceMonitor" -}}
# Scrapes every member through the headless Service, including members that are not ready.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "almadia.fullname" . }}
  labels:
    {{- include "almadia.labelsWith" (dict "root" . "own" .Values.monitoring.serviceMonitor.labels) | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" .) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ include "almadia.name" . }}
      app.kubernetes.io/instance: {{ .Release.Name }}
      app.kubernetes.io/component: peers
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .Values.monitoring.serviceMonitor.interval }}
      {{- $job := list }}
      {{- /* The alerts compare the membership with the targets of one job, so the read replicas must be in that job. */}}
      {{- with or .Values.monitoring.job (and .Values.readReplicas.enabled (include "almadia.peers" .)) }}{{ $job = list (dict "targetLabel" "job" "replacement" .) }}{{ end }}
      {{- with concat $job .Values.monitoring.serviceMonitor.relabelings }}
      relabelings:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- if .Values.monitoring.serviceMonitor.enabled }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.serviceMonitor" .)) }}
{{- end }}
