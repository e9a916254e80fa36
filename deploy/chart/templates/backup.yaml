{{- include "almadia.values" . }}
{{- define "almadia.backup" -}}
{{- $backup := .Values.backup -}}
{{- $claim := ternary (default (printf "%s-backups" (include "almadia.fullname" .)) $backup.volume.existingClaim) "" (empty $backup.to) -}}
{{- $place := default "/backups" $backup.to -}}
{{- $access := include "almadia.backupAccess" (dict "root" . "claim" $claim "readOnly" false) | fromYaml -}}
{{- $client := include "almadia.clientFiles" . | fromYaml -}}
{{- $container := dict
  "env" (concat (include "almadia.clientEnv" . | fromYamlArray) $access.env)
  "envFrom" $access.envFrom
  "volumeMounts" (concat $client.volumeMounts $access.volumeMounts (list (dict "name" "tmp" "mountPath" "/tmp"))) -}}
{{- $volumes := concat $client.volumes $access.volumes (list (dict "name" "tmp" "emptyDir" dict)) -}}
{{- $job := dict "root" . "component" "backup" "schedule" $backup.schedule "account" $backup.serviceAccountName "container" $container "volumes" $volumes -}}
{{- /* The Service leads only to members that have caught up. */ -}}
{{- $store := list (printf "--endpoints=%s" (include "almadia.endpoint" .)) "--timeout=1m" -}}
{{- $_ := set $container "args" (concat (list "backup" "create" $place (printf "--keep=%d" (int $backup.keep))) $store) -}}
{{ include "almadia.cronJob" $job }}
{{- if not (or $backup.to $backup.volume.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "almadia.metadata" (dict "root" . "name" $claim "component" "backup" "annotations" (dict "helm.sh/resource-policy" "keep")) }}
spec:
  accessModes: {{ toJson $backup.volume.accessModes }}
  {{- with default .Values.persistence.storageClass $backup.volume.storageClass }}
  storageClassName: {{ eq . "-" | ternary "" . | quote }}
  {{- end }}
  resources: { requests: { storage: {{ $backup.volume.size }} } }
---
# Many storage classes bind a claim only for a pod, and `helm --wait` waits for that.
{{- $_ = set $container "args" (list "backup" "list" $place) }}
{{ include "almadia.job" $job }}
{{- end }}
{{- with $backup.drillSchedule }}
---
# A drill holds all keys in memory, as a member does.
{{- $_ = set (set $container "args" (concat (list "backup" "verify" $place "--report") $store)) "resources" $.Values.resources }}
{{ include "almadia.cronJob" (set (set $job "component" "drill") "schedule" .) }}
{{- end }}
{{- end }}
{{- if .Values.backup.enabled }}
{{- include "almadia.objects" (dict "root" . "text" (include "almadia.backup" .)) }}
{{- end }}
