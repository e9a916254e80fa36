{{/* Validates the values. Each error is one line that names the value and the fix. Renders no object. */}}

{{- define "almadia.refusals" -}}
{{- include "almadia.refusals.size" . -}}
{{- include "almadia.refusals.server" . -}}
{{- include "almadia.refusals.objects" . -}}
{{- include "almadia.refusals.tests" . -}}
{{- include "almadia.refusals.jobs" . -}}
{{- include "almadia.refusals.witness" . -}}
{{- include "almadia.refusals.bitnami" . -}}
{{- $_ := include "almadia.tls.client" . -}}
{{- $_ = include "almadia.tls.peer" . -}}
{{- end -}}

{{/* The number of members and its source. */}}
{{- define "almadia.refusals.size" -}}
{{- $size := include "almadia.size" . | int -}}
{{- $replicas := int .Values.replicaCount -}}
{{- if and (gt $size $replicas) (gt $replicas 0) -}}
{{- fail (printf "raft.peers.size (%d) must not exceed replicaCount (%d): all initial members must run to bootstrap the cluster" $size $replicas) -}}
{{- end -}}
{{- if and (eq .Values.podManagementPolicy "OrderedReady") (gt $replicas 1) .Release.IsInstall -}}
{{- fail "podManagementPolicy must be Parallel with more than one member: with OrderedReady, the first pod would wait forever for the others" -}}
{{- end -}}
{{- if eq .Values.raft.targetSize "fixed" -}}
{{- if and (ne $size $replicas) (gt $replicas 0) -}}
{{- fail (printf "raft.peers.size (%d) must equal replicaCount (%d) when raft.targetSize is fixed: make them equal, or set raft.targetSize=statefulset" $size $replicas) -}}
{{- end -}}
{{- if and (eq $replicas 0) (kindIs "invalid" .Values.raft.peers.size) -}}
{{- fail "raft.peers.size is required when raft.targetSize is fixed and replicaCount is 0: set it to the number of members in the cluster" -}}
{{- end -}}
{{- end -}}
{{- if and (ne .Values.raft.targetSize "statefulset") (eq (include "almadia.retention" . | fromYaml).whenScaled "Delete") -}}
{{- fail (printf "persistentVolumeClaimRetentionPolicy.whenScaled cannot be Delete when raft.targetSize is %s: members would lose their volumes before they leave the cluster; set whenScaled to Retain" .Values.raft.targetSize) -}}
{{- end -}}
{{- end -}}

{{- define "almadia.refusals.jobs" -}}
{{- $values := .Values -}}
{{- $restore := $values.restore -}}
{{- if or (and $values.backup.enabled (not (and $values.backup.keep $values.backup.schedule))) (and (or $values.tls.selfSigned $values.tls.issuerRef) (not $values.tls.days)) -}}
{{- fail "default values for backup or tls are missing: upgrade with --reset-then-reuse-values instead of --reuse-values" -}}
{{- end -}}
{{- if and $values.tls.selfSigned $values.tls.issuerRef }}{{ fail "tls.selfSigned and tls.issuerRef are mutually exclusive: set only one" }}{{ end -}}
{{- if and $values.backup.to (not (hasPrefix "s3://" (lower $values.backup.to))) }}{{ fail "backup.to must be s3://BUCKET/FOLDER, or empty to store backups on a volume" }}{{ end -}}
{{- $backup := $values.backup -}}
{{- if and $backup.continuous.enabled (or $backup.enabled $backup.drillSchedule) (not (or $backup.to (has "ReadWriteMany" (default list $backup.volume.accessModes)))) -}}
{{- fail "continuous backup cannot share a volume with the scheduled backup or the drill: set backup.to, or set backup.volume.accessModes to [ReadWriteMany]" -}}
{{- end -}}
{{- /* Not in the schema, whose error would print a private key that was given by mistake. */ -}}
{{- range $backup.recipients }}{{ if not (hasPrefix "age1" (trim .)) }}{{ fail "backup.recipients must be age public keys, which start with age1" }}{{ end }}{{ end -}}
{{- if and $backup.recipients $backup.drillSchedule (not $backup.drillIdentitySecret) }}{{ fail "the drill must decrypt the backups: set backup.drillIdentitySecret" }}{{ end -}}
{{- if and $restore.toTime $restore.toRevision }}{{ fail "restore.toTime and restore.toRevision are mutually exclusive: set only one" }}{{ end -}}
{{- /* A relative time would differ between the members' attempts. */ -}}
{{- if and $restore.toTime (not (regexMatch "^ *[0-9]{4}-" $restore.toTime)) }}{{ fail "restore.toTime must be a date and time, such as 2026-03-01T09:30:00Z" }}{{ end -}}
{{- if and (or $restore.toTime $restore.toRevision) (not (or $restore.from $restore.existingClaim)) }}{{ fail "restore.toTime and restore.toRevision require restore.from or restore.existingClaim" }}{{ end -}}
{{- if and $values.s3.kmsKeyId (ne (toString $values.s3.encryption) "aws:kms") }}{{ fail "s3.kmsKeyId requires KMS encryption: set s3.encryption to aws:kms" }}{{ end -}}
{{- if and $restore.from (ne (hasPrefix "s3://" (lower $restore.from)) (empty $restore.existingClaim)) -}}
{{- fail "restore.from must be s3://BUCKET/FOLDER, or a path on the volume restore.existingClaim" -}}
{{- end -}}
{{- if and (or $restore.from $restore.existingClaim) $values.raft.peers.size -}}
{{- fail "raft.peers.size cannot be used with restore, which must check all members for existing data: remove raft.peers.size" -}}
{{- end -}}
{{- if gt (len (default "" $values.auth.rbac.rootPassword)) 72 }}{{ fail "auth.rbac.rootPassword must not be longer than 72 bytes, the limit of bcrypt" }}{{ end -}}
{{- end -}}

{{/* Values that `helm test` cannot work with. */}}
{{- define "almadia.refusals.tests" -}}
{{- if and .Values.tests.disruptive (not .Values.faultInjection.enabled) -}}
{{- fail "tests.disruptive kills and isolates members, which requires faultInjection.enabled=true; use both only in test environments" -}}
{{- end -}}
{{- end -}}

{{/* Values that the server would reject at startup. */}}
{{- define "almadia.refusals.server" -}}
{{- $peer := int .Values.raft.peers.port -}}
{{- with .Values.raft.peers.pattern -}}
{{- if ne (len (regexFindAll "%d" . -1)) 1 }}{{ fail (printf "raft.peers.pattern is %q: it must contain %%d exactly once, as in http://almadia-%%d.almadia-peers:2380" .) }}{{ end -}}
{{- $scheme := ternary "https" "http" (not (empty (include "almadia.tls.peer" $ | fromYaml).secret)) -}}
{{- if not (regexMatch (printf "^%s://[^/]+:%d/?$" $scheme $peer) .) -}}
{{- fail (printf "raft.peers.pattern is %q, but members listen on %s://…:%d: change the pattern, or raft.peers.port and tls.peer" . $scheme $peer) -}}
{{- end -}}
{{- $name := regexFind "//[^.:]*%d[^.:]*" . | trimPrefix "//" -}}
{{- if and $name (ne $name (printf "%s-%%d" (include "almadia.fullname" $))) -}}
{{- fail (printf "raft.peers.pattern is %q, but the pods are named %s-0 and so on: change the pattern, or fullnameOverride" . (include "almadia.fullname" $)) -}}
{{- end -}}
{{- end -}}
{{- $tls := include "almadia.tls.client" . | fromYaml -}}
{{- if and .Values.tls.client.requireClientCertificate (not (and $tls.secret $tls.require)) -}}
{{- fail "tls.client.requireClientCertificate requires certificates: set tls.client.existingSecret" -}}
{{- end -}}
{{- $client := int .Values.containerPorts.client -}}
{{- $metrics := int .Values.containerPorts.metrics -}}
{{- if ne (list $client $peer $metrics | uniq | len) 3 -}}
{{- fail (printf "containerPorts.client (%d), raft.peers.port (%d) and containerPorts.metrics (%d) must be three different ports" $client $peer $metrics) -}}
{{- end -}}
{{- $args := include "almadia.args" . | fromYamlArray -}}
{{- range .Values.extraEnvVars -}}
{{- $flag := regexReplaceAll "^(ETCD|ALMADIA)_" .name "--" | lower | replace "_" "-" | replace "--wished-size" "--target-size" -}}
{{- range $args -}}
{{- if hasPrefix (printf "%s=" $flag) . }}{{ fail (printf "extraEnvVars: the chart already sets %s, which overrides the environment variable; set the corresponding chart value, or use extraArgs" $flag) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- $heartbeat := int .Values.raft.heartbeatInterval -}}
{{- $election := int .Values.raft.electionTimeout -}}
{{- if lt $election (mul 5 $heartbeat | int) -}}
{{- fail (printf "raft.electionTimeout (%d) must be at least five times raft.heartbeatInterval (%d)" $election $heartbeat) -}}
{{- end -}}
{{- if ne (eq .Values.autoCompactionMode "") (has .Values.autoCompactionRetention (list nil "")) -}}
{{- fail "autoCompactionMode and autoCompactionRetention must be set together" -}}
{{- end -}}
{{- if and (eq .Values.autoCompactionMode "revision") (not (regexMatch "^[0-9]+$" (include "almadia.compactionRetention" .))) -}}
{{- fail (printf "autoCompactionRetention is %q: with autoCompactionMode revision it must be a number of revisions, such as 1000" .Values.autoCompactionRetention) -}}
{{- end -}}
{{- end -}}

{{/* Values that Kubernetes would reject or misinterpret. */}}
{{- define "almadia.refusals.objects" -}}
{{- $name := include "almadia.fullname" . -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) -}}
{{- fail (printf "invalid object name %q: set fullnameOverride to a name that starts with a letter and contains only a-z, 0-9 and -" $name) -}}
{{- end -}}
{{- if .Values.readReplicas.enabled -}}
{{- /* A StatefulSet with a name of more than 52 characters cannot create pods. */ -}}
{{- if gt (len $name) 44 }}{{ fail (printf "the name %q is too long for readReplicas: it must have at most 44 characters" $name) }}{{ end -}}
{{- if kindIs "invalid" .Values.readReplicas.replicaCount }}{{ fail "readReplicas.replicaCount is required: set it to a number from 0 to 9" }}{{ end -}}
{{- end -}}
{{- $stop := add 10 .Values.preStopSleepSeconds | int -}}
{{- if gt $stop (int .Values.terminationGracePeriodSeconds) -}}
{{- fail (printf "terminationGracePeriodSeconds (%d) must be at least %d: preStopSleepSeconds plus 10 seconds for the shutdown" (int .Values.terminationGracePeriodSeconds) $stop) -}}
{{- end -}}
{{- if and .Values.service.nodePort (eq .Values.service.type "ClusterIP") -}}
{{- fail "service.nodePort requires service.type NodePort or LoadBalancer: change the type, or remove service.nodePort" -}}
{{- end -}}
{{- if and (gt (len (default list .Values.service.ipFamilies)) 1) (not (hasSuffix "DualStack" .Values.service.ipFamilyPolicy)) -}}
{{- fail "service.ipFamilies lists two families: set service.ipFamilyPolicy to PreferDualStack or RequireDualStack" -}}
{{- end -}}
{{- range $label, $_ := include "almadia.selectorLabels" . | fromYaml -}}
{{- if hasKey (default dict $.Values.podLabels) $label }}{{ fail (printf "podLabels must not contain the selector label %s: remove it" $label) }}{{ end -}}
{{- end -}}
{{- end -}}
