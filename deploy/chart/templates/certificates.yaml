{{- include "almadia.values" . }}
{{- /* The names in the certificates, as YAML. All nine members are listed: scaling needs no new certificate, and peers no reverse lookup. */}}
{{- define "almadia.hosts" -}}
{{- $name := include "almadia.fullname" . -}}
{{- $peers := list -}}
{{- $server := concat (list "localhost" "127.0.0.1") (default list .Values.tls.extraHosts) -}}
{{- $short := list $name (printf "%s-leader" $name) (include "almadia.peers" .) (printf "*.%s" (include "almadia.peers" .)) -}}
{{- $replicas := list -}}
{{- if .Values.readReplicas.enabled -}}
{{- $domain := include "almadia.replicaPeers" . -}}
{{- $short = concat $short (list (include "almadia.replica" .) (print "*." $domain)) -}}
{{- range until 9 -}}
{{- $replicas = append $replicas (printf "%s-%d.%s.%s.svc.%s" (include "almadia.replica" $) . $domain $.Release.Namespace $.Values.clusterDomain) -}}
{{- end -}}
{{- end -}}
{{- range $short -}}
{{- $inNamespace := printf "%s.%s" . $.Release.Namespace -}}
{{- $server = concat $server (list . $inNamespace (printf "%s.svc" $inNamespace) (printf "%s.svc.%s" $inNamespace $.Values.clusterDomain)) -}}
{{- end -}}
{{- $pattern := printf "%s-%%d.%s.%s.svc.%s" $name (include "almadia.peers" .) .Release.Namespace .Values.clusterDomain -}}
{{- with .Values.raft.peers.pattern }}{{ $pattern = regexFind "//[^:/]+" . | trimPrefix "//" }}{{ end -}}
{{- range until 9 }}{{ $peers = append $peers (replace "%d" (toString .) $pattern) }}{{ end -}}
{{- dict "server" (concat $server $peers | uniq) "peer" (concat $peers $replicas) "root" list | toYaml -}}
{{- end }}

{{- define "almadia.certManager" -}}
{{- $name := include "almadia.fullname" . -}}
{{- range $part, $hosts := include "almadia.hosts" . | fromYaml }}
{{- $addresses := list }}
{{- $names := list }}
{{- range $hosts }}{{ if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}{{ end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "almadia.metadata" (dict "root" $ "name" (printf "%s-%s" $name $part) "component" "certificates") }}
spec:
  secretName: {{ $name }}-{{ $part }}-tls
  issuerRef: {{ toJson $.Values.tls.issuerRef }}
  commonName: {{ get (dict "server" $name "peer" (include "almadia.peers" $) "root" "root") $part }}
  duration: {{ mul 24 $.Values.tls.days }}h0m0s
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature{{ if ne $part "root" }}, server auth{{ end }}{{ if ne $part "server" }}, client auth{{ end }}]
  {{- with $names }}
  dnsNames: {{ toJson . }}
  {{- end }}
  {{- with $addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "almadia.selfSigned" -}}
{{- $name := include "almadia.fullname" . -}}
{{- $account := printf "%s-certificates" $name -}}
{{- $metadata := include "almadia.metadata" (dict "root" . "name" $account "component" "certificates") -}}
{{- $secrets := list -}}
{{- range list "ca" "server" "peer" "root" }}
{{- $secrets = append $secrets (printf "%s-%s-tls" $name .) }}
---
# The Job fills this Secret, so that Helm neither generates nor stores a private key.
apiVersion: v1
kind: Secret
{{ include "almadia.metadata" (dict "root" $ "name" (last $secrets) "component" "certificates") }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules: [{ apiGroups: [""], resources: [secrets], resourceNames: {{ toJson $secrets }}, verbs: [get, patch] }]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $account }} }
subjects: [{ kind: ServiceAccount, name: {{ $account }} }]
{{- $hosts := include "almadia.hosts" . | fromYaml }}
{{- $args := list "renew-secrets" $name (printf "--days=%d" (int .Values.tls.days)) (print "--peer-name=" (include "almadia.peers" .))
  (print "--peer-hosts=" (join "," $hosts.peer)) (print "--server-hosts=" (join "," $hosts.server)) }}
{{- $container := dict "args" $args "env" (list (dict "name" "POD_NAMESPACE" "value" .Release.Namespace)) }}
{{- $job := dict "root" . "component" "certificates" "schedule" "@daily" "account" $account "container" $container }}
---
{{ include "almadia.job" $job }}
---
{{ include "almadia.cronJob" $job }}
{{- end }}

{{- if .Values.tls.selfSigned }}
{{- include "almadia.objects" (dict "root" . "text" (include "almadia.selfSigned" .)) }}
{{- else if .Values.tls.issuerRef }}
{{- include "almadia.objects" (dict "root" . "text" (include "almadia.certManager" .)) }}
{{- end }}
