{{- include "almadia.values" . }}
{{- include "almadia.refusals" . }}
{{- define "almadia.statefulset" -}}
{{- $client := include "almadia.tls.client" . | fromYaml -}}
{{- $peer := include "almadia.tls.peer" . | fromYaml -}}
{{- $secrets := include "almadia.secretFiles" (dict "root" . "sides" (dict "client" $client "peer" $peer)) | fromYaml -}}
{{- $restore := include "almadia.restore" . | fromYaml -}}
{{- $witness := include "almadia.witness" . | fromYaml -}}
{{- $volumes := concat $secrets.volumes $witness.volumes $restore.volumes (default list .Values.extraVolumes) -}}
{{- $byFile := eq .Values.raft.targetSize "file" -}}
{{- $isFixed := and (eq .Values.raft.targetSize "fixed") (not .IsReplica) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "almadia.setName" . }}
  labels:
    {{- include "almadia.labelsWith" (dict "root" . "own" (dict "app.kubernetes.io/component" (include "almadia.setComponent" .))) | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" . "own" (ternary (dict "almadia/pod-checksum" "POD-CHECKSUM") dict (not .IsReplica))) }}
  {{- trim . | nindent 2 }}
  {{- end }}
spec:
  {{- if not .Values._omitsReplicas }}
  replicas: {{ int .Values.replicaCount }}
  {{- end }}
  serviceName: {{ include "almadia.setPeers" . }}
  podManagementPolicy: {{ .Values.podManagementPolicy }}
  minReadySeconds: {{ int .Values.minReadySeconds }}
  updateStrategy:
    {{- toYaml .Values.updateStrategy | nindent 4 }}
  {{- if .Values.persistence.enabled }}
  persistentVolumeClaimRetentionPolicy:
    {{- include "almadia.retention" . | nindent 4 }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "almadia.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "almadia.selectorLabels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if or .Values.podAnnotations $isFixed }}
      annotations:
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if $isFixed }}
        # A fixed size is read only at startup, so changing it must restart the members.
        almadia/cluster-size: {{ include "almadia.size" . | quote }}
        {{- end }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "almadia.serviceAccountName" . }}
      automountServiceAccountToken: {{ not (empty (include "almadia.asksApi" .)) }}
      # Otherwise a Service named almadia would add ALMADIA_… variables, which the server reads as settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      securityContext:
        {{- include "almadia.podSecurityContext" . | nindent 8 }}
      {{- with include "almadia.affinity" . }}
      affinity:
        {{- . | nindent 8 }}
      {{- end }}
      {{- range $field := list "hostAliases" "runtimeClassName" "schedulerName" "shareProcessNamespace" }}
      {{- with index $.Values $field }}
      {{ $field }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      {{- if .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- tpl (toYaml .Values.topologySpreadConstraints) . | nindent 8 }}
      {{- else if .Values.topologySpread.enabled }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ .Values.topologySpread.topologyKey }}
          whenUnsatisfiable: {{ .Values.topologySpread.whenUnsatisfiable }}
          labelSelector:
            matchLabels:
              {{- include "almadia.selectorLabels" . | nindent 14 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with concat $restore.initContainers (default list .Values.initContainers) }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: almadia
          {{- include "almadia.serverImage" . | nindent 10 }}
          args:
            {{- include "almadia.args" . | nindent 12 }}
          env:
            {{- include "almadia.env" . | nindent 12 }}
            {{- with $witness.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret $witness.envFrom }}
          envFrom:
            {{- with $witness.envFrom }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
            {{- with .Values.extraEnvVarsCM }}
            - configMapRef: { name: {{ . }} }
            {{- end }}
            {{- with .Values.extraEnvVarsSecret }}
            - secretRef: { name: {{ . }} }
            {{- end }}
          {{- end }}
          ports:
            - { name: client, containerPort: {{ int .Values.containerPorts.client }} }
            - { name: peer, containerPort: {{ int .Values.raft.peers.port }} }
            - { name: metrics, containerPort: {{ int .Values.containerPorts.metrics }} }
          {{- range $probe := list "startupProbe" "livenessProbe" "readinessProbe" }}
          {{- $times := index $.Values $probe }}
          {{- /* A large store takes its time to load: without the first probe, the second would end it. */}}
          {{- if or (eq $probe "startupProbe") (ne (toString $times.enabled) "false") }}
          {{ $probe }}:
            httpGet: { path: {{ ternary "/readyz" "/livez" (eq $probe "readinessProbe") }}, port: metrics }
            {{- toYaml (omit $times "enabled") | nindent 12 }}
          {{- end }}
          {{- end }}
          {{- if and (gt (int .Values.preStopSleepSeconds) 0) (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
          lifecycle:
            preStop:
              sleep: { seconds: {{ int .Values.preStopSleepSeconds }} }
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "almadia.securityContext" .Values.containerSecurityContext | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: {{ .Values.raft.dataStoragePath }} }
            {{- if $byFile }}
            - { name: size, mountPath: /etc/almadia/size, readOnly: true }
            {{- end }}
            {{- with concat $secrets.volumeMounts $witness.volumeMounts (default list .Values.extraVolumeMounts) }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.sidecars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if or (not .Values.persistence.enabled) $byFile $volumes }}
      volumes:
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- if $byFile }}
        - name: size
          configMap: { name: {{ include "almadia.fullname" . }}-size }
        {{- end }}
        {{- with $volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  {{- if or .Values.persistence.enabled .Values.extraVolumeClaimTemplates }}
  volumeClaimTemplates:
    {{- with .Values.extraVolumeClaimTemplates }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
    {{- if .Values.persistence.enabled }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .Values.persistence.labels }}
        labels:
          {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- with .Values.persistence.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes:
          {{- toYaml .Values.persistence.accessModes | nindent 10 }}
        {{- if eq .Values.persistence.storageClass "-" }}
        storageClassName: ""
        {{- else if .Values.persistence.storageClass }}
        storageClassName: {{ .Values.persistence.storageClass }}
        {{- end }}
        {{- with .Values.persistence.selector }}
        selector:
          {{- toYaml . | nindent 10 }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $text := include "almadia.object" (dict "root" . "text" (include "almadia.statefulset" .)) }}
{{- $checksum := fromYaml $text | dig "spec" "template" "" | toJson | sha256sum | trunc 16 | print "sha256-" }}
{{- include "almadia.live.guardQuorum" (dict "root" . "checksum" $checksum) }}
{{- include "almadia.live.refuseRestore" . }}
{{- replace "POD-CHECKSUM" $checksum $text }}
