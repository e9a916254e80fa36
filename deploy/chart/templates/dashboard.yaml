{{- include "almadia.values" . }}
{{- define "almadia.dashboard" -}}
# For Grafana's sidecar.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "almadia.fullname" . }}-dashboard
  labels:
    {{- include "almadia.labelsWith" (dict "root" . "own" .Values.monitoring.dashboard.labels) | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" . "own" .Values.monitoring.dashboard.annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
data:
  almadia.json: |
    {{- .Files.Get "files/almadia.dashboard.json" | nindent 4 }}
{{- end }}
{{- if .Values.monitoring.dashboard.enabled }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.dashboard" .)) }}
{{- end }}
