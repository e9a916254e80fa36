{{/* The pod of a member, and of what looks at members. */}}

{{- define "almadia.args" -}}
{{- $client := include "almadia.tls.client" . | fromYaml -}}
{{- $peer := include "almadia.tls.peer" . | fromYaml -}}
- server
- --data-dir={{ .Values.raft.dataStoragePath }}/data
{{- if .Values.raft.peers.pattern }}
- --peer-pattern={{ .Values.raft.peers.pattern }}
- --listen-peer-urls={{ ternary "https" "http" (not (empty $peer.secret)) }}://[::]:{{ int .Values.raft.peers.port }}
{{- else }}
- --peer-port={{ int .Values.raft.peers.port }}
{{- end }}
- --target-size={{ include "almadia.targetSize" . }}
{{- if .IsReplica }}
- --read-replica
- --initial-advertise-peer-urls={{ ternary "https" "http" (not (empty $peer.secret)) }}://$(POD_NAME).{{ include "almadia.replicaPeers" . }}.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}:{{ int .Values.raft.peers.port }}
{{- end }}
{{- if .Values.leaderService.enabled }}
- --leader-label
{{- end }}
{{ include "almadia.groupArgs" . }}
- --election-timeout={{ int .Values.raft.electionTimeout }}
- --heartbeat-interval={{ int .Values.raft.heartbeatInterval }}
{{- with .Values.leaderPriority }}
{{- /* All pods have the same arguments, so each gets the whole list. */}}
{{- $priorities := list }}
{{- range $ordinal, $priority := . }}
{{- $priorities = append $priorities (printf "%s-%d=%d" (include "almadia.fullname" $) $ordinal (int64 $priority)) }}
{{- end }}
- --leader-priority={{ join "," $priorities }}
{{- end }}
- --listen-client-urls={{ ternary "https" "http" (not (empty $client.secret)) }}://[::]:{{ int .Values.containerPorts.client }}
- --listen-metrics-urls=http://[::]:{{ int .Values.containerPorts.metrics }}
- --log-level={{ .Values.logLevel }}
- --log-format={{ .Values.logFormat }}
{{- if .Values.autoCompactionMode }}
- --auto-compaction-mode={{ .Values.autoCompactionMode }}
- --auto-compaction-retention={{ include "almadia.compactionRetention" . }}
{{- end }}
{{- if or .Values.initialRetention (eq (toString .Values.initialRetention) "0") }}
- --initial-retention={{ .Values.initialRetention }}
{{- end }}
{{- with .Values.initialRetentionPrefixes }}
- {{ printf "--initial-retention-prefixes=%s" (join "," .) | quote }}
{{- end }}
{{- with .Values.quotaBackendBytes }}
- --quota-backend-bytes={{ int64 . }}
{{- end }}
{{- with .Values.maxClusterVersion }}
- --max-cluster-version={{ int . }}
{{- end }}
{{- if .Values.faultInjection.enabled }}
- --enable-fault-injection
{{- end }}
{{- if $client.secret }}
- --cert-file=/etc/almadia/tls/client/{{ $client.files.cert }}
- --key-file=/etc/almadia/tls/client/{{ $client.files.key }}
{{- if $client.require }}
- --trusted-ca-file=/etc/almadia/tls/client/{{ $client.files.ca }}
- --client-cert-auth
{{- end }}
{{- end }}
{{- if $peer.secret }}
- --peer-cert-file=/etc/almadia/tls/peer/{{ $peer.files.cert }}
- --peer-key-file=/etc/almadia/tls/peer/{{ $peer.files.key }}
- --peer-trusted-ca-file=/etc/almadia/tls/peer/{{ $peer.files.ca }}
{{- if $peer.require }}
- --peer-client-cert-auth
{{- if $peer.isIssued }}
{{- /* The same authority signs the clients' certificates. */}}
- --peer-cert-allowed-cn={{ include "almadia.peers" . }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "almadia.root" . }}
- --root-password-file=/etc/almadia/root/password
{{- end }}
{{- with (include "almadia.witness" . | fromYaml).args }}
{{ toYaml . }}
{{- end }}
{{- with .Values.extraArgs }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "almadia.groupArgs" -}}
{{- if .Values.raft.group -}}
- --group={{ .Values.raft.group }}
{{ end -}}
- --initial-cluster-token={{ default (printf "$(POD_NAMESPACE)/%s" (include "almadia.fullname" .)) .Values.raft.token }}
{{- end -}}

{{/* A member's identity: its own name, its namespace, the domain of the headless Service, and how many found the cluster. The
number comes from a ConfigMap so that another size does not change the pods' template and restart them all. */}}
{{- define "almadia.env" -}}
- name: POD_NAME
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
- name: POD_NAMESPACE
  valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
{{- if not .Values.raft.peers.pattern }}
- name: ALMADIA_PEER_DOMAIN
  value: {{ include "almadia.peers" . }}.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}
{{- end }}
- name: ALMADIA_CLUSTER_SIZE
  valueFrom: { configMapKeyRef: { name: {{ include "almadia.fullname" . }}-size, key: cluster-size } }
- name: ALMADIA_FORCE_NEW_CLUSTER_FROM
  valueFrom: { configMapKeyRef: { name: {{ include "almadia.fullname" . }}-size, key: force-new-cluster-from, optional: true } }
{{- with .Values.extraEnvVars }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "almadia.affinity" -}}
{{- if .Values.affinity -}}
{{ toYaml .Values.affinity }}
{{- else if eq .Values.podAntiAffinityPreset "hard" -}}
podAntiAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    - topologyKey: kubernetes.io/hostname
      labelSelector:
        matchLabels:
          {{- include "almadia.selectorLabels" . | nindent 10 }}
{{- else if eq .Values.podAntiAffinityPreset "soft" -}}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm:
        topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels:
            {{- include "almadia.selectorLabels" . | nindent 12 }}
{{- end -}}
{{- end -}}

{{/* How tests, jobs and the toolbox reach the members. */}}
{{- define "almadia.clientEnv" -}}
{{- $tls := include "almadia.tls.client" . | fromYaml -}}
- name: POD_NAMESPACE
  valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
- name: ALMADIA_ENDPOINTS
  value: {{ include "almadia.endpoints" . }}
{{- if include "almadia.root" . }}
- name: ALMADIA_USER
  value: root
- name: ALMADIA_PASSWORD_FILE
  value: /etc/almadia/root/password
{{- end }}
{{- if $tls.secret }}
- name: ETCDCTL_CACERT
  value: /etc/almadia/tls/client/{{ $tls.files.ca }}
{{- if $tls.require }}
- name: ETCDCTL_CERT
  value: /etc/almadia/tls/client/{{ $tls.files.cert }}
- name: ETCDCTL_KEY
  value: /etc/almadia/tls/client/{{ $tls.files.key }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The volumes and volumeMounts for root's password and for certificates, as YAML. (dict "root" $ "sides" (dict SIDE almadia.tls)) */}}
{{- define "almadia.secretFiles" -}}
{{- $volumes := list -}}
{{- $mounts := list -}}
{{- range $side, $tls := .sides -}}
{{- with $tls.secret -}}
{{- $secret := dict "secretName" . -}}
{{- if $tls.isIssued -}}
{{- /* With items a pod waits until the Secret is filled. */ -}}
{{- $items := list -}}
{{- range $tls.files }}{{ $items = append $items (dict "key" . "path" .) }}{{ end -}}
{{- $_ := set $secret "items" $items -}}
{{- end -}}
{{- $volumes = append $volumes (dict "name" (print $side "-tls") "secret" $secret) -}}
{{- $mounts = append $mounts (dict "name" (print $side "-tls") "mountPath" (print "/etc/almadia/tls/" $side) "readOnly" true) -}}
{{- end -}}
{{- end -}}
{{- with include "almadia.root" .root | fromYaml -}}
{{- $volumes = append $volumes (dict "name" "root" "secret" (dict "secretName" .secret "items" (list (dict "key" .key "path" "password")))) -}}
{{- $mounts = append $mounts (dict "name" "root" "mountPath" "/etc/almadia/root" "readOnly" true) -}}
{{- end -}}
{{- dict "volumes" $volumes "volumeMounts" $mounts | toYaml -}}
{{- end -}}

{{- define "almadia.clientFiles" -}}
{{- $tls := include "almadia.tls.client" . | fromYaml -}}
{{- if $tls.isIssued }}{{ $_ := set $tls "secret" (printf "%s-root-tls" (include "almadia.fullname" .)) }}{{ end -}}
{{- with and $tls.secret .Values.tls.client.testSecret }}{{ $_ := set $tls "secret" . }}{{ end -}}
{{- include "almadia.secretFiles" (dict "root" . "sides" (dict "client" $tls)) -}}
{{- end -}}

{{- define "almadia.clientVolumes" -}}
{{- with (include "almadia.clientFiles" . | fromYaml).volumes }}{{ dict "volumes" . | toYaml }}{{ end -}}
{{- end -}}

{{- define "almadia.clientVolumeMounts" -}}
{{- with (include "almadia.clientFiles" . | fromYaml).volumeMounts }}{{ dict "volumeMounts" . | toYaml }}{{ end -}}
{{- end -}}
