{{/* What cannot be meant, each in one line that says where and what to do instead. It renders no object. */}}

{{- define "almadia.refusals" -}}
{{- include "almadia.refusals.size" . -}}
{{- include "almadia.refusals.server" . -}}
{{- include "almadia.refusals.objects" . -}}
{{- include "almadia.refusals.tests" . -}}
{{- include "almadia.refusals.jobs" . -}}
{{- include "almadia.refusals.bitnami" . -}}
{{- $_ := include "almadia.tls.client" . -}}
{{- $_ = include "almadia.tls.peer" . -}}
{{- end -}}

{{/* How many members there are, and who says so. */}}
{{- define "almadia.refusals.size" -}}
{{- $size := include "almadia.size" . | int -}}
{{- $replicas := int .Values.replicaCount -}}
{{- if and (gt $size $replicas) (gt $replicas 0) -}}
{{- fail (printf "raft.peers.size is %d and replicaCount %d: members that do not run cannot found the cluster" $size $replicas) -}}
{{- end -}}
{{- if and (eq .Values.podManagementPolicy "OrderedReady") (gt $replicas 1) .Release.IsInstall -}}
{{- fail "podManagementPolicy OrderedReady waits for the first member, which waits for the others: set Parallel" -}}
{{- end -}}
{{- if eq .Values.raft.targetSize "fixed" -}}
{{- if and (ne $size $replicas) (gt $replicas 0) -}}
{{- fail (printf "raft.targetSize is fixed, raft.peers.size %d and replicaCount %d: make them equal, or let the StatefulSet say the size" $size $replicas) -}}
{{- end -}}
{{- if and (eq $replicas 0) (kindIs "invalid" .Values.raft.peers.size) -}}
{{- fail "raft.targetSize is fixed and replicaCount 0: say in raft.peers.size how many members there are when they run" -}}
{{- end -}}
{{- end -}}
{{- if and (ne .Values.raft.targetSize "statefulset") (eq (include "almadia.retention" . | fromYaml).whenScaled "Delete") -}}
{{- fail (printf "persistentVolumeClaimRetentionPolicy.whenScaled is Delete and raft.targetSize %s: members would lose their volumes before they have left; set whenScaled to Retain" .Values.raft.targetSize) -}}
{{- end -}}
{{- end -}}

{{- define "almadia.refusals.jobs" -}}
{{- $values := .Values -}}
{{- $restore := $values.restore -}}
{{- if or (and $values.backup.enabled (not (and $values.backup.keep $values.backup.schedule))) (and (or $values.tls.selfSigned $values.tls.issuerRef) (not $values.tls.days)) -}}
{{- fail "defaults of backup or tls are missing: upgrade with --reset-then-reuse-values instead of --reuse-values" -}}
{{- end -}}
{{- if and $values.tls.selfSigned $values.tls.issuerRef }}{{ fail "tls.selfSigned and tls.issuerRef both issue certificates: set one" }}{{ end -}}
{{- if and $values.backup.to (not (hasPrefix "s3://" (lower $values.backup.to))) }}{{ fail "backup.to must be s3://BUCKET/FOLDER, or empty for a volume" }}{{ end -}}
{{- if and $values.s3.kmsKeyId (ne (toString $values.s3.encryption) "aws:kms") }}{{ fail "s3.kmsKeyId would not be used: set s3.encryption to aws:kms" }}{{ end -}}
{{- if and $restore.from (ne (hasPrefix "s3://" (lower $restore.from)) (empty $restore.existingClaim)) -}}
{{- fail "restore.from must be s3://BUCKET/FOLDER, or a path on the volume restore.existingClaim" -}}
{{- end -}}
{{- if and (or $restore.from $restore.existingClaim) $values.raft.peers.size -}}
{{- fail "restore asks all members whether they have data: leave raft.peers.size out" -}}
{{- end -}}
{{- if gt (len (default "" $values.auth.rbac.rootPassword)) 72 }}{{ fail "auth.rbac.rootPassword has more than 72 bytes, bcrypt's limit" }}{{ end -}}
{{- end -}}

{{/* What `helm test` could not do. */}}
{{- define "almadia.refusals.tests" -}}
{{- if and .Values.tests.disruptive (not .Values.faultInjection.enabled) -}}
{{- fail "tests.disruptive kills members and cuts them off by the call that faultInjection.enabled opens: set that as well, in a laboratory" -}}
{{- end -}}
{{- end -}}

{{/* What the server would end with at its start. */}}
{{- define "almadia.refusals.server" -}}
{{- $peer := int .Values.raft.peers.port -}}
{{- with .Values.raft.peers.pattern -}}
{{- if ne (len (regexFindAll "%d" . -1)) 1 }}{{ fail (printf "raft.peers.pattern is %q: %%d must stand in it once, as in http://almadia-%%d.almadia-peers:2380" .) }}{{ end -}}
{{- $scheme := ternary "https" "http" (not (empty (include "almadia.tls.peer" $ | fromYaml).secret)) -}}
{{- if not (regexMatch (printf "^%s://[^/]+:%d/?$" $scheme $peer) .) -}}
{{- fail (printf "raft.peers.pattern is %q, but members listen at %s://…:%d: change the pattern, or raft.peers.port and tls.peer" . $scheme $peer) -}}
{{- end -}}
{{- $name := regexFind "//[^.:]*%d[^.:]*" . | trimPrefix "//" -}}
{{- if and $name (ne $name (printf "%s-%%d" (include "almadia.fullname" $))) -}}
{{- fail (printf "raft.peers.pattern is %q, but the pods are called %s-0 and so on: change the pattern, or fullnameOverride" . (include "almadia.fullname" $)) -}}
{{- end -}}
{{- end -}}
{{- $tls := include "almadia.tls.client" . | fromYaml -}}
{{- if and .Values.tls.client.requireClientCertificate (not (and $tls.secret $tls.require)) -}}
{{- fail "tls.client.requireClientCertificate needs certificates: name their Secret in tls.client.existingSecret" -}}
{{- end -}}
{{- $client := int .Values.containerPorts.client -}}
{{- $metrics := int .Values.containerPorts.metrics -}}
{{- if ne (list $client $peer $metrics | uniq | len) 3 -}}
{{- fail (printf "containerPorts.client is %d, raft.peers.port %d and containerPorts.metrics %d: make them three different ports" $client $peer $metrics) -}}
{{- end -}}
{{- $args := include "almadia.args" . | fromYamlArray -}}
{{- range .Values.extraEnvVars -}}
{{- $flag := regexReplaceAll "^(ETCD|ALMADIA)_" .name "--" | lower | replace "_" "-" | replace "--wished-size" "--target-size" -}}
{{- range $args -}}
{{- if hasPrefix (printf "%s=" $flag) . }}{{ fail (printf "extraEnvVars: the chart gives %s itself, which wins; set the chart's value for it, or use extraArgs" $flag) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- $heartbeat := int .Values.raft.heartbeatInterval -}}
{{- $election := int .Values.raft.electionTimeout -}}
{{- if lt $election (mul 5 $heartbeat | int) -}}
{{- fail (printf "raft.electionTimeout is %d and raft.heartbeatInterval %d: make the first at least five times the second" $election $heartbeat) -}}
{{- end -}}
{{- if ne (eq .Values.autoCompactionMode "") (has .Values.autoCompactionRetention (list nil "")) -}}
{{- fail "autoCompactionMode and autoCompactionRetention go together: set both or neither" -}}
{{- end -}}
{{- if and (eq .Values.autoCompactionMode "revision") (not (regexMatch "^[0-9]+$" (include "almadia.compactionRetention" .))) -}}
{{- fail (printf "autoCompactionRetention is %q: with autoCompactionMode revision it is a number of revisions, as in 1000" .Values.autoCompactionRetention) -}}
{{- end -}}
{{- end -}}

{{/* What Kubernetes would refuse, or do otherwise than it was meant. */}}
{{- define "almadia.refusals.objects" -}}
{{- $name := include "almadia.fullname" . -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) -}}
{{- fail (printf "the objects would be called %q: set fullnameOverride to a name of a-z, 0-9 and -, with a letter first" $name) -}}
{{- end -}}
{{- $stop := add 10 .Values.preStopSleepSeconds | int -}}
{{- if gt $stop (int .Values.terminationGracePeriodSeconds) -}}
{{- fail (printf "terminationGracePeriodSeconds is %d: make it at least %d, preStopSleepSeconds and 10 for the stop itself" (int .Values.terminationGracePeriodSeconds) $stop) -}}
{{- end -}}
{{- if and .Values.service.nodePort (eq .Values.service.type "ClusterIP") -}}
{{- fail "service.nodePort goes with service.type NodePort or LoadBalancer: set one of them, or leave the port out" -}}
{{- end -}}
{{- if and (gt (len (default list .Values.service.ipFamilies)) 1) (not (hasSuffix "DualStack" .Values.service.ipFamilyPolicy)) -}}
{{- fail "service.ipFamilies names two: set service.ipFamilyPolicy to PreferDualStack or RequireDualStack" -}}
{{- end -}}
{{- range $label, $_ := include "almadia.selectorLabels" . | fromYaml -}}
{{- if hasKey (default dict $.Values.podLabels) $label }}{{ fail (printf "podLabels: the members are found by %s; leave it out" $label) }}{{ end -}}
{{- end -}}
{{- end -}}
