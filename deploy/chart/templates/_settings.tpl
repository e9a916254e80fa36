{{/* What the values come to: this chart's own, and those that bitnami/etcd's chart calls otherwise. It renders no object. */}}

{{/* Completes the values, once. Every template begins with it, since any may be rendered first. */}}
{{- define "almadia.values" -}}
{{- $values := .Values -}}
{{- if not (hasKey $values "_live") -}}
{{- /* `--reuse-values` brings the defaults of an earlier chart. */ -}}
{{- $_ := merge $values (dict "backup" (dict "volume" dict "continuous" dict) "readReplicas" dict "recovery" dict "restore" dict "s3" dict "witness" dict "auth" (dict "rbac" dict)) -}}
{{- include "almadia.bitnami" . -}}
{{- include "almadia.live.takeOver" . -}}
{{- end -}}
{{- end -}}

{{/* The Secret and key of root's password as YAML; nothing without access control. */}}
{{- define "almadia.root" -}}
{{- $rbac := .Values.auth.rbac -}}
{{- $isAsked := or $rbac.create $rbac.enabled -}}
{{- $isDeclined := and (not $isAsked) (has false (list $rbac.create $rbac.enabled)) -}}
{{- if and (or $rbac.rootPassword $rbac.existingSecret) (not $isDeclined) -}}
secret: {{ default (printf "%s-root" (include "almadia.fullname" .)) $rbac.existingSecret | quote }}
key: {{ default "etcd-root-password" $rbac.existingSecretPasswordKey | quote }}
{{- else if $isAsked -}}
{{- fail "auth.rbac: this chart does not generate a root password; set auth.rbac.existingSecret or auth.rbac.rootPassword" -}}
{{- end -}}
{{- end -}}

{{/* The settings of TLS for one side as YAML. (dict "own" .Values.tls.SIDE "other" .Values.auth.SIDE "name" "auth.SIDE"
"root" $ "issued" "server"|"peer") */}}
{{- define "almadia.tls" -}}
{{- $other := default (dict) .other -}}
{{- $secret := .own.existingSecret -}}
{{- $require := .own.requireClientCertificate -}}
{{- $files := dict "cert" .own.certFile "key" .own.keyFile "ca" .own.caFile -}}
{{- if or $other.secureTransport $other.useAutoTLS -}}
{{- if $other.useAutoTLS }}{{ fail (printf "%s.useAutoTLS is not supported: remove it and secureTransport, and set tls.selfSigned=true" .name) }}{{ end -}}
{{- $secret = required (printf "%s.existingSecret is required when %s.secureTransport is enabled" .name .name) $other.existingSecret -}}
{{- $require = default false $other.enableAuthentication -}}
{{- $files = dict "cert" (default "cert.pem" $other.certFilename) "key" (default "key.pem" $other.certKeyFilename) "ca" (default "ca.crt" $other.caFilename) -}}
{{- else if $other.enableAuthentication -}}
{{- fail (printf "%s.enableAuthentication requires certificates: set %s.secureTransport and %s.existingSecret" .name .name .name) -}}
{{- end -}}
{{- $isIssued := and (not $secret) (or .root.Values.tls.selfSigned .root.Values.tls.issuerRef | empty | not) -}}
{{- if $isIssued -}}
{{- $secret = printf "%s-%s-tls" (include "almadia.fullname" .root) .issued -}}
{{- $files = dict "cert" "tls.crt" "key" "tls.key" "ca" "ca.crt" -}}
{{- end -}}
{{- toYaml (dict "secret" $secret "isIssued" $isIssued "require" $require "files" $files) -}}
{{- end -}}

{{- define "almadia.tls.client" -}}
{{- include "almadia.tls" (dict "own" .Values.tls.client "other" .Values.auth.client "name" "auth.client" "root" . "issued" "server") -}}
{{- end -}}

{{- define "almadia.tls.peer" -}}
{{- include "almadia.tls" (dict "own" .Values.tls.peer "other" .Values.auth.peer "name" "auth.peer" "root" . "issued" "peer") -}}
{{- end -}}

{{/* How many members found the cluster: also one that is installed at rest, to be scaled up later. */}}
{{- define "almadia.size" -}}
{{- if kindIs "invalid" .Values.raft.peers.size }}{{ max 1 (int .Values.replicaCount) }}{{ else }}{{ int .Values.raft.peers.size }}{{ end -}}
{{- end -}}

{{/* Where the number of members comes from, as the server wants it. The ConfigMap's key keeps its name: people patch it. */}}
{{- define "almadia.targetSize" -}}
{{- if eq .Values.raft.targetSize "file" }}file:/etc/almadia/size/wished-size{{ else }}{{ .Values.raft.targetSize }}{{ end -}}
{{- end -}}

{{/* Whether members ask Kubernetes' API for anything: "true" or nothing. */}}
{{- define "almadia.asksApi" -}}
{{- if or (eq .Values.raft.targetSize "statefulset") .Values.leaderService.enabled }}true{{ end -}}
{{- end -}}

{{/* How much history is kept. A number from a file is a float, and a million of them would become 1e+06. */}}
{{- define "almadia.compactionRetention" -}}
{{- $kept := .Values.autoCompactionRetention -}}
{{- if kindIs "string" $kept }}{{ $kept }}{{ else }}{{ int64 $kept }}{{ end -}}
{{- end -}}

{{/* What becomes of the members' claims. bitnami/etcd's `enabled: false` keeps them, whatever else is written. */}}
{{- define "almadia.retention" -}}
{{- $policy := .Values.persistentVolumeClaimRetentionPolicy -}}
{{- $kept := eq (toString $policy.enabled) "false" -}}
whenDeleted: {{ ternary "Retain" $policy.whenDeleted $kept }}
whenScaled: {{ ternary "Retain" $policy.whenScaled $kept }}
{{- end -}}

{{/* The URL of the client Service, from inside the cluster. */}}
{{- define "almadia.endpoint" -}}
{{- $tls := include "almadia.tls.client" . | fromYaml -}}
{{ if $tls.secret }}https{{ else }}http{{ end }}://{{ include "almadia.fullname" . }}:{{ int .Values.service.ports.client }}
{{- end -}}

{{/* The URL of every member, which a test that asks each one needs: by the whole name, as in the members' certificates. POD_NAMESPACE
must stand before it in the environment. */}}
{{- define "almadia.endpoints" -}}
{{- $tls := include "almadia.tls.client" . | fromYaml -}}
{{- $scheme := ternary "https" "http" (not (empty $tls.secret)) -}}
{{- $urls := list -}}
{{- range $ordinal := until (max 1 (int .Values.replicaCount) | int) -}}
{{- $urls = append $urls (printf "%s://%s-%d.%s.$(POD_NAMESPACE).svc.%s:%d" $scheme (include "almadia.fullname" $) $ordinal (include "almadia.peers" $) $.Values.clusterDomain (int $.Values.containerPorts.client)) -}}
{{- end -}}
{{ join "," $urls }}
{{- end -}}
