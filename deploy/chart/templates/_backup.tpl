{{/* Access to the place of backups, and the init container that restores from it. */}}

{{/* The claim that backups are written to; nothing if they go to S3. */}}
{{- define "almadia.backupClaim" -}}
{{- if not .Values.backup.to }}{{ default (printf "%s-backups" (include "almadia.fullname" .)) .Values.backup.volume.existingClaim }}{{ end -}}
{{- end -}}

{{/* The argument of almadia.clientPod for a pod that writes backups, as YAML, without a component and the command. */}}
{{- define "almadia.backupPod" -}}
{{- $access := include "almadia.backupAccess" (dict "root" . "claim" (include "almadia.backupClaim" .) "readOnly" false) | fromYaml -}}
{{- $client := include "almadia.clientFiles" . | fromYaml -}}
account: {{ toJson .Values.backup.serviceAccountName }}
container:
  env: {{ concat (include "almadia.clientEnv" . | fromYamlArray) $access.env | toJson }}
  envFrom: {{ toJson $access.envFrom }}
  volumeMounts: {{ concat $client.volumeMounts $access.volumeMounts (list (dict "name" "tmp" "mountPath" "/tmp")) | toJson }}
volumes: {{ concat $client.volumes $access.volumes (list (dict "name" "tmp" "emptyDir" dict)) | toJson }}
{{- end -}}

{{/* The flags that `backup create` and `backup follow` share, as YAML. */}}
{{- define "almadia.backupArgs" -}}
[{{ range .Values.backup.recipients }}{{ printf "--recipient=%s" (trim .) | quote }}, {{ end }}
{{- with .Values.backup.maxRate }}{{ printf "--max-rate=%s" . | quote }}{{ end }}]
{{- end -}}

{{/* args, volumeMounts and volumes that pass the age private key in a Secret, as YAML. The argument is the Secret's name. */}}
{{- define "almadia.identity" -}}
args: [{{ if . }}--identity=/etc/almadia/age/identity{{ end }}]
volumeMounts: [{{ if . }}{ name: age, mountPath: /etc/almadia/age, readOnly: true }{{ end }}]
# Optional, so that the private key can be removed from the cluster after a restore.
volumes: [{{ with . }}{ name: age, secret: { secretName: {{ quote . }}, optional: true } }{{ end }}]
{{- end -}}

{{/* The variables that select an S3 service, as JSON. (dict "s3" values "caFile" text) */}}
{{- define "almadia.s3Env" -}}
{{- $s3 := .s3 -}}
{{- $env := list -}}
{{- $settings := dict "AWS_ENDPOINT_URL" $s3.endpoint "AWS_REGION" $s3.region "AWS_SERVER_SIDE_ENCRYPTION" $s3.encryption "AWS_SSE_KMS_KEY_ID" $s3.kmsKeyId -}}
{{- $_ := set $settings "AWS_VIRTUAL_HOSTED_STYLE_REQUEST" (and $s3.virtualHostedStyle "true") -}}
{{- range $name, $value := set $settings "SSL_CERT_FILE" .caFile -}}
{{- if $value }}{{ $env = append $env (dict "name" $name "value" $value) }}{{ end -}}
{{- end -}}
{{- toJson $env -}}
{{- end -}}

{{/* The port of the S3 service in these values. */}}
{{- define "almadia.s3Port" -}}
{{- $store := default "" .endpoint | urlParse -}}
{{- regexFind ":[0-9]+$" $store.host | trimPrefix ":" | default (ternary "80" "443" (eq $store.scheme "http")) -}}
{{- end -}}

{{/* A container's env, envFrom and volumeMounts, and its pod's volumes, as YAML. (dict "root" $ "claim" text "readOnly" bool) */}}
{{- define "almadia.backupAccess" -}}
{{- $s3 := .root.Values.s3 -}}
{{- if .claim -}}
{{- $isClaimReadOnly := and .readOnly (not (empty .root.Values.restore.readOnlyClaim)) -}}
env: []
envFrom: []
{{- /* The kubelet applies fsGroup only to a writable claim. Without it, another user's backup of mode 0600 is unreadable. */}}
volumeMounts: [{ name: backups, mountPath: /backups{{ if .readOnly }}, readOnly: true{{ end }} }]
volumes: [{ name: backups, persistentVolumeClaim: { claimName: {{ quote .claim }}, readOnly: {{ $isClaimReadOnly }} } }]
{{- else -}}
env: {{ include "almadia.s3Env" (dict "s3" $s3 "caFile" (and $s3.caSecret "/etc/almadia/s3/ca.crt")) }}
# Optional: a member that has data must start without them, and a job must run to report that it fails.
envFrom: [{{ with $s3.existingSecret }}{ secretRef: { name: {{ quote . }}, optional: true } }{{ end }}]
volumeMounts: [{{ if $s3.caSecret }}{ name: s3-ca, mountPath: /etc/almadia/s3, readOnly: true }{{ end }}]
volumes: [{{ with $s3.caSecret }}{ name: s3-ca, secret: { secretName: {{ quote . }}, optional: true, items: [{ key: ca.crt, path: ca.crt }] } }{{ end }}]
{{- end -}}
{{- end -}}

{{/* initContainers and volumes of a member's pod, as YAML. */}}
{{- define "almadia.restore" -}}
{{- $restore := .Values.restore -}}
{{- if or $restore.from $restore.existingClaim -}}
{{- $access := include "almadia.backupAccess" (dict "root" . "claim" $restore.existingClaim "readOnly" true) | fromYaml -}}
{{- $name := include "almadia.fullname" . -}}
{{- $host := printf "%s-%%d.%s.$(POD_NAMESPACE).svc.%s" $name (include "almadia.peers" .) .Values.clusterDomain -}}
{{- $scheme := ternary "http" "https" (empty (include "almadia.tls.peer" . | fromYaml).secret) -}}
{{- $peer := .Values.raft.peers.pattern | default (printf "%s://%s:%d" $scheme $host (int .Values.raft.peers.port)) -}}
{{- $identity := include "almadia.identity" (default "" $restore.identitySecret) | fromYaml -}}
volumes: {{ concat $access.volumes $identity.volumes | default list | toJson }}
initContainers:
  - name: restore
    {{- include "almadia.serverImage" . | nindent 4 }}
    args:
      - backup
      - restore
      - {{ if $restore.existingClaim }}{{ printf "/backups/%s" (default "" $restore.from) | quote }}{{ else }}{{ quote $restore.from }}{{ end }}
      - --data-dir={{ .Values.raft.dataStoragePath }}/data
      - --name=$(POD_NAME)
      - --initial-cluster={{ $name }}-0={{ replace "%d" "0" $peer }}
      {{- include "almadia.groupArgs" . | nindent 6 }}
      - --metrics-pattern=http://{{ $host }}:{{ int .Values.containerPorts.metrics }}
      - --cluster-size=$(ALMADIA_CLUSTER_SIZE)
      {{- with $restore.bumpRevision }}
      - --bump-revision={{ int64 . }}
      - --mark-compacted
      {{- end }}
      {{- with $restore.toTime }}
      - {{ printf "--to-time=%s" . | quote }}
      {{- end }}
      {{- with $restore.toRevision }}
      - --to-revision={{ int64 . }}
      {{- end }}
      {{- range $identity.args }}
      - {{ . }}
      {{- end }}
    env: {{ concat (include "almadia.env" . | fromYamlArray) $access.env | toJson }}
    envFrom: {{ toJson $access.envFrom }}
    terminationMessagePolicy: FallbackToLogsOnError
    resources: {{ toJson .Values.resources }}
    securityContext:
      {{- include "almadia.securityContext" .Values.containerSecurityContext | nindent 6 }}
    volumeMounts: {{ concat $access.volumeMounts $identity.volumeMounts (list (dict "name" "data" "mountPath" .Values.raft.dataStoragePath)) | toJson }}
{{- else -}}
volumes: []
initContainers: []
{{- end -}}
{{- end -}}
