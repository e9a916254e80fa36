{{/* The witness of two members. It renders no object. */}}

{{/* What a member's pod and its network policy need for the witness, as YAML: args, env, envFrom, volumeMounts, volumes and ports. */}}
{{- define "almadia.witness" -}}
{{- $witness := .Values.witness -}}
{{- $url := trim (default "" $witness.url) -}}
{{- $args := list -}}{{- $env := list -}}{{- $envFrom := list -}}{{- $ports := list -}}
{{- $secrets := dict -}}
{{- with $url }}{{ $args = list (print "--witness=" .) }}{{ $secrets = dict "ca" $witness.caSecret }}{{ end -}}
{{- if hasPrefix "s3:" (lower $url) -}}
{{- $s3 := default dict $witness.s3 -}}
{{- $env = include "almadia.s3Env" (dict "s3" $s3 "caFile" (and $witness.caSecret "/etc/almadia/witness/ca/ca.crt")) | fromJsonArray -}}
{{- with $witness.existingSecret }}{{ $envFrom = list (dict "secretRef" (dict "name" .)) }}{{ end -}}
{{- $ports = list (include "almadia.s3Port" $s3) -}}
{{- else if $url -}}
{{- $secrets = merge $secrets (dict "client" $witness.clientCertSecret "user" $witness.existingSecret) -}}
{{- if $witness.caSecret }}{{ $args = append $args "--witness-cacert=/etc/almadia/witness/ca/ca.crt" }}{{ end -}}
{{- if $witness.clientCertSecret }}{{ $args = concat $args (list "--witness-cert=/etc/almadia/witness/client/tls.crt" "--witness-key=/etc/almadia/witness/client/tls.key") }}{{ end -}}
{{- with $witness.user }}{{ $args = concat $args (list (print "--witness-user=" .) "--witness-password-file=/etc/almadia/witness/user/password") }}{{ end -}}
{{- range include "almadia.witnessHosts" . | splitList "," }}{{ $ports = append $ports (regexFind ":[0-9]+$" . | trimPrefix ":" | default "2379") }}{{ end -}}
{{- end -}}
{{- $volumes := list -}}{{- $mounts := list -}}
{{- range $name, $secret := $secrets }}{{ if $secret -}}
{{- $source := dict "secretName" $secret -}}
{{- /* The Secret of a CA may have its private key too. */ -}}
{{- if eq $name "ca" }}{{ $_ := set $source "items" (list (dict "key" "ca.crt" "path" "ca.crt")) }}{{ end -}}
{{- $volumes = append $volumes (dict "name" (print "witness-" $name) "secret" $source) -}}
{{- $mounts = append $mounts (dict "name" (print "witness-" $name) "mountPath" (print "/etc/almadia/witness/" $name) "readOnly" true) -}}
{{- end }}{{ end -}}
{{- dict "args" $args "env" $env "envFrom" $envFrom "volumeMounts" $mounts "volumes" $volumes "ports" (uniq $ports) | toYaml -}}
{{- end -}}

{{/* The HOST:PORT,… of an etcd:// URL. */}}
{{- define "almadia.witnessHosts" -}}
{{- lower .Values.witness.url | nospace | regexFind "^etcd://[^/]*" | trimPrefix "etcd://" -}}
{{- end -}}

{{- define "almadia.refusals.witness" -}}
{{- $witness := .Values.witness -}}
{{- $hasS3Settings := default dict $witness.s3 | values | compact -}}
{{- if $witness.url -}}
{{- $url := trim $witness.url | lower -}}
{{- /* Not in the schema, whose error would print a password in the URL. */ -}}
{{- if contains "@" $url }}{{ fail "witness.url must not contain credentials: set witness.existingSecret" }}{{ end -}}
{{- if not (regexMatch "^(s3|etcd)://[^/]" $url) }}{{ fail "witness.url must be s3://BUCKET/PREFIX or etcd://HOST:PORT,…/PREFIX" }}{{ end -}}
{{- if hasPrefix "s3:" $url -}}
{{- if or $witness.user $witness.clientCertSecret }}{{ fail "witness.user and witness.clientCertSecret apply only to an etcd:// witness: remove them" }}{{ end -}}
{{- else -}}
{{- if $hasS3Settings }}{{ fail "witness.s3 applies only to an s3:// witness: remove it" }}{{ end -}}
{{- if ne (empty $witness.user) (empty $witness.existingSecret) }}{{ fail "for an etcd:// witness, witness.user and witness.existingSecret must be set together" }}{{ end -}}
{{- $own := printf `(^|,)(%s(-leader|-replica)?|([^.,]+\.)?%s)(\.%s(\.svc(\.%s\.?)?)?)?(:|,|$)` (include "almadia.fullname" .) (include "almadia.peers" .) .Release.Namespace .Values.clusterDomain -}}
{{- if regexMatch $own (include "almadia.witnessHosts" .) }}{{ fail "witness.url names this release, which cannot be its own witness: use a store that runs elsewhere" }}{{ end -}}
{{- end -}}
{{- if not .Values.persistence.enabled }}{{ fail "witness.url requires persistence.enabled: while one member restarts, the other has the only copy of the data" }}{{ end -}}
{{- if and .Values.maxClusterVersion (lt (int .Values.maxClusterVersion) 7) }}{{ fail "witness.url requires cluster version 7: raise or remove maxClusterVersion" }}{{ end -}}
{{- if and .Values.pdb.create (eq (int .Values.replicaCount) 2) (gt (int .Values.pdb.maxUnavailable) 1) -}}
{{- fail "pdb.maxUnavailable would let both members of the pair be evicted: set it to 1" -}}
{{- end -}}
{{- else if or $hasS3Settings (omit $witness "s3" | values | compact) -}}
{{- fail "the witness values have no effect without witness.url: set it, or remove them" -}}
{{- end -}}
{{- end -}}
