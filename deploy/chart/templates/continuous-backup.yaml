{{- include "almadia.values" . }}
{{- define "almadia.continuousBackup" -}}
{{- $backup := .Values.backup -}}
{{- $pod := merge (dict "root" . "component" "follow" "restartPolicy" "Always") (include "almadia.backupPod" . | fromYaml) -}}
{{- $_ := set $pod "name" (include "almadia.jobName" $pod) -}}
{{- $port := int .Values.containerPorts.metrics -}}
{{- /* `--reuse-values` from an earlier chart has no default for keepFor. */ -}}
{{- $args := list "backup" "follow" (default "/backups" $backup.to) (printf "--keep-for=%s" (default "7d" $backup.continuous.keepFor)) (printf "--metrics-address=[::]:%d" $port) -}}
{{- with $backup.continuous.maxSize }}{{ $args = append $args (printf "--max-size=%s" .) }}{{ end -}}
{{- /* Kubernetes expands $(NAME) in arguments, and $$ is a literal $. */ -}}
{{- range $backup.continuous.exclude }}{{ $args = append $args (printf "--exclude=%s" (replace "$" "$$" .)) }}{{ end -}}
{{- $_ = set $pod.container "args" (concat $args (include "almadia.backupArgs" . | fromYamlArray)) -}}
{{- $_ = set $pod.container "ports" (list (dict "name" "metrics" "containerPort" $port)) -}}
{{- $_ = set $pod.container "resources" $backup.continuous.resources -}}
apiVersion: apps/v1
kind: Deployment
{{ include "almadia.metadata" $pod }}
spec:
  replicas: 1
  {{- if not $backup.to }}
  # The volume may be attachable to only one node.
  strategy: { type: Recreate }
  {{- end }}
  selector:
    matchLabels:
      {{- include "almadia.componentLabels" $pod | nindent 6 }}
  {{- include "almadia.clientPod" $pod | nindent 2 }}
{{- with .Values.monitoring.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: v1
kind: Service
{{ include "almadia.metadata" $pod }}
spec:
  clusterIP: None
  selector:
    {{- include "almadia.componentLabels" $pod | nindent 4 }}
  ports: [{ name: metrics, port: {{ $port }}, targetPort: metrics }]
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $pod.name }}
  labels:
    {{- include "almadia.labelsWith" (dict "root" $ "own" .labels) | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" $) | trim }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "almadia.componentLabels" $pod | nindent 6 }}
  endpoints:
    - port: metrics
      path: /metrics
      interval: {{ .interval }}
      # The alerts count every target of a job with "almadia" in its name as a member.
      relabelings: [{ targetLabel: job, replacement: continuous-backup }]
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.backup.continuous.enabled }}
{{- include "almadia.objects" (dict "root" . "text" (include "almadia.continuousBackup" .)) }}
{{- end }}
