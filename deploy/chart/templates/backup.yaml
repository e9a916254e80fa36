{{- include "almadia.values" . }}
{{- define "almadia.backup" -}}
{{- $backup := .Values.backup -}}
{{- $place := default "/backups" $backup.to -}}
{{- $job := merge (dict "root" . "component" "backup" "schedule" $backup.schedule) (include "almadia.backupPod" . | fromYaml) -}}
{{- $container := $job.container -}}
{{- /* The Service leads only to members that have caught up. */ -}}
{{- $store := list (printf "--endpoints=%s" (include "almadia.endpoint" .)) "--timeout=1m" -}}
{{- if $backup.enabled -}}
{{- $create := list "backup" "create" $place (printf "--keep=%d" (int $backup.keep)) -}}
{{- $_ := set $container "args" (concat $create (include "almadia.backupArgs" . | fromYamlArray) $store) -}}
{{ include "almadia.cronJob" $job }}
{{- end }}
{{- if not (or $backup.to $backup.volume.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "almadia.metadata" (dict "root" . "name" (include "almadia.backupClaim" .) "component" "backup" "annotations" (dict "helm.sh/resource-policy" "keep")) }}
spec:
  accessModes: {{ toJson $backup.volume.accessModes }}
  {{- with default .Values.persistence.storageClass $backup.volume.storageClass }}
  storageClassName: {{ eq . "-" | ternary "" . | quote }}
  {{- end }}
  resources: { requests: { storage: {{ $backup.volume.size }} } }
{{- if not $backup.continuous.enabled }}
---
# Many storage classes bind a claim only for a pod, and `helm --wait` waits for that.
{{- $_ := set $container "args" (list "backup" "list" $place) }}
{{ include "almadia.job" $job }}
{{- end }}
{{- end }}
{{- with $backup.drillSchedule }}
---
# A drill holds all keys in memory, as a member does.
{{- $identity := include "almadia.identity" (default "" $backup.drillIdentitySecret) | fromYaml }}
{{- $_ := set (set $container "args" (concat (list "backup" "verify" $place "--report") $identity.args $store)) "resources" $.Values.resources }}
{{- $_ = set $container "volumeMounts" (concat $container.volumeMounts $identity.volumeMounts) }}
{{- $_ = set $job "volumes" (concat $job.volumes $identity.volumes) }}
{{ include "almadia.cronJob" (set (set $job "component" "drill") "schedule" .) }}
{{- end }}
{{- end }}
{{- if or .Values.backup.enabled .Values.backup.continuous.enabled }}
{{- include "almadia.objects" (dict "root" . "text" (include "almadia.backup" .)) }}
{{- end }}
