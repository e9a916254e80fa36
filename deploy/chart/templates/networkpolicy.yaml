{{- include "almadia.values" . }}
{{- /* Selects the voters and the read replicas. */}}
{{- define "almadia.allMembers" -}}
matchLabels:
{{- if .Values.readReplicas.enabled }}
  {{- omit (include "almadia.selectorLabels" . | fromYaml) "app.kubernetes.io/component" | toYaml | nindent 2 }}
matchExpressions: [{ key: app.kubernetes.io/component, operator: In, values: [member, replica] }]
{{- else }}
  {{- include "almadia.selectorLabels" . | nindent 2 }}
{{- end }}
{{- end }}
{{- /* The port of the tracing collector in extraArgs or else in extraEnvVars, if any. A variable from a ConfigMap or a
Secret cannot be read here, so it gets OTLP's usual port. */}}
{{- define "almadia.collectorPort" -}}
{{- $address := "" }}
{{- range .Values.extraEnvVars }}
{{- if regexMatch "^ETCD_(EXPERIMENTAL_)?DISTRIBUTED_TRACING_ADDRESS$" .name }}{{ $address = toString (default ":4317" .value) }}{{ end }}
{{- end }}
{{- range regexFindAll "-distributed-tracing-address=[^ ]+" (join " " .Values.extraArgs) -1 }}{{ $address = . }}{{ end }}
{{- if and $address (not (contains "unix:" $address)) }}
{{- trim $address | trimSuffix "/" | regexFind ":[0-9]+$" | trimPrefix ":" | default "4317" }}
{{- end }}
{{- end }}
{{- define "almadia.networkPolicy" -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "almadia.fullname" . }}
  labels:
    {{- include "almadia.labels" . | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" .) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  podSelector:
    {{- include "almadia.allMembers" . | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    # Peer traffic between members.
    - ports:
        - { port: {{ int .Values.raft.peers.port }} }
        - { port: {{ int .Values.containerPorts.metrics }} }
        - { port: {{ int .Values.containerPorts.client }} }
      from:
        - podSelector:
            {{- include "almadia.allMembers" . | nindent 12 }}
    - ports:
        - { port: {{ int .Values.containerPorts.client }} }
      {{- if not .Values.networkPolicy.allowExternal }}
      from:
        - podSelector:
            matchLabels:
              {{ include "almadia.fullname" . }}-client: "true"
        {{- with .Values.networkPolicy.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- with .Values.networkPolicy.ingressNSMatchLabels }}
        - namespaceSelector:
            matchLabels:
              {{- toYaml . | nindent 14 }}
          {{- with $.Values.networkPolicy.ingressNSPodMatchLabels }}
          podSelector:
            matchLabels:
              {{- toYaml . | nindent 14 }}
          {{- end }}
        {{- end }}
      {{- end }}
    {{- if or .Values.networkPolicy.allowExternal .Values.networkPolicy.scrapers }}
    - ports:
        - { port: {{ int .Values.containerPorts.metrics }} }
      {{- if not .Values.networkPolicy.allowExternal }}
      from:
        {{- toYaml .Values.networkPolicy.scrapers | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- if .Values.networkPolicy.istioAmbient }}
    # Istio's tunnel, and the addresses that it gives to the kubelet's probes.
    - ports: [{ port: 15008 }]
    - from: [{ ipBlock: { cidr: 169.254.7.127/32 } }, { ipBlock: { cidr: "fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128" } }]
    {{- end }}
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- if .Values.networkPolicy.egress }}
{{- $members := include "almadia.selectorLabels" . | fromYaml }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "almadia.metadata" (dict "root" . "name" (printf "%s-egress" (include "almadia.fullname" .)) "component" "member") }}
spec:
  podSelector: { matchLabels: {{ omit $members "app.kubernetes.io/component" | toJson }} }
  policyTypes: [Egress]
  egress:
    - to: [{ podSelector: { matchLabels: {{ toJson $members }} } }]
    {{- if .Values.readReplicas.enabled }}
    - to: [{ podSelector: { matchLabels: {{ include "almadia.componentLabels" (dict "root" . "component" "replica") | fromYaml | toJson }} } }]
    {{- end }}
    # DNS, the Kubernetes API, and an S3 store.
    - ports:
        - { port: 53, protocol: UDP }
        {{- if .Values.openshift.enabled }}
        {{- /* A policy sees the port of OpenShift's DNS pods, not that of their Service. */}}
        - { port: 5353, protocol: UDP }
        - { port: 5353 }
        {{- end }}
        {{- range list "53" "443" "6443" (include "almadia.s3Port" .Values.s3) | uniq }}
        - { port: {{ . }} }
        {{- end }}
    {{- with (include "almadia.witness" . | fromYaml).ports }}
    # The witness.
    - ports:
        {{- range . }}
        - { port: {{ . }} }
        {{- end }}
    {{- end }}
    {{- with include "almadia.collectorPort" . }}
    # The OpenTelemetry collector.
    - ports: [{ port: {{ . }} }]
    {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
{{- include "almadia.objects" (dict "root" . "text" (include "almadia.networkPolicy" .)) }}
{{- end }}
