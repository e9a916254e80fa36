{{/* Takes over from a running release, and guards it. `helm template`, and so Argo CD, sees no cluster: there all this does nothing. */}}

{{- define "almadia.live.takeOver" -}}
{{- $values := .Values -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "almadia.fullname" .) -}}
{{- $_ := set $values "_live" $live -}}
{{- if kindIs "invalid" $values.replicaCount -}}
{{- if ne $values.raft.targetSize "statefulset" }}{{ fail "replicaCount=null requires raft.targetSize=statefulset" }}{{ end -}}
{{- if or $values.restore.from $values.restore.existingClaim }}{{ fail "restore cannot be used with replicaCount=null: set replicaCount, or remove the restore values" }}{{ end -}}
{{- /* To drop a count that an earlier release had set would reset it to 1. */ -}}
{{- $_ = set $values "replicaCount" (dig "spec" "replicas" 1 $live) -}}
{{- $_ = set $values "_omitsReplicas" (empty $live) -}}
{{- end -}}
{{- /* The default registry once had a port. */ -}}
{{- if and $live (eq $values.image.registry "localhost") -}}
{{- $_ = set $values.image "registry" (regexFind "^localhost:[0-9]+" (first $live.spec.template.spec.containers).image | default "localhost") -}}
{{- end -}}
{{- end -}}

{{- define "almadia.live.refuseRestore" -}}
{{- if or .Values.restore.from .Values.restore.existingClaim -}}
{{- with .Values._live -}}
{{- $earlier := dig "spec" "template" "spec" "initContainers" (list (dict "name" "")) . | first -}}
{{- $isOtherState := false -}}
{{- range $index, $arg := (first (include "almadia.restore" $ | fromYaml).initContainers).args -}}
{{- $selectsState := or (eq $index 2) (hasPrefix "--to-" $arg) -}}
{{- if and $selectsState (not (has $arg (default list $earlier.args))) }}{{ $isOtherState = true }}{{ end -}}
{{- end -}}
{{- /* A wrong location or point may be corrected while no member is ready. */ -}}
{{- if or (ne $earlier.name "restore") (and .status.readyReplicas $isOtherState) -}}
{{- fail (printf "cannot restore: %s is running and has data; restore into a new release, or uninstall this one and delete its PersistentVolumeClaims" .metadata.name) -}}
{{- end -}}
{{- else -}}
{{- range until (ternary 9 0 .Release.IsInstall) -}}
{{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" (include "almadia.fullname" $) .) -}}
{{- fail (printf "cannot restore: the claim %s may have data; delete the members' PersistentVolumeClaims, or remove the restore values to start from the existing data" .metadata.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Before Kubernetes 1.37 a rolling update takes the highest pod down whatever the lower ones do. (dict "root" $ "checksum" text) */}}
{{- define "almadia.live.guardQuorum" -}}
{{- $values := .root.Values -}}
{{- with $values._live -}}
{{- $size := int .spec.replicas -}}
{{- $ready := int .status.readyReplicas -}}
{{- $rolls := and (ne (dig "metadata" "annotations" "almadia/pod-checksum" "" .) $.checksum) (ne (toString $values.updateStrategy.type) "OnDelete") -}}
{{- /* One of two members can be ready only as the sole voter of a pair with a witness. */ -}}
{{- $quorum := ternary 1 (div $size 2 | add1 | int) (eq $size 2) -}}
{{- if and $rolls (lt $ready $size) (eq $ready $quorum) (ne (toString $values.guardQuorum) "false") -}}
{{- /* If the highest pod is the one that is down, as after a bad upgrade, the rollout begins with it and waits. */ -}}
{{- range lookup "v1" "Pod" .metadata.namespace (printf "%s-%d" .metadata.name (sub $size 1)) | dig "status" "conditions" list -}}
{{- if and (eq .type "Ready") (eq .status "True") -}}
{{- fail (printf "only %d of %d members are ready, and this upgrade would lose the quorum by restarting another: recover the unready members first, or set guardQuorum=false to accept the downtime" $ready $size) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
