{{- $to := trim (toString .Values.to) }}
{{- $isBucket := hasPrefix "s3://" (lower $to) }}
{{- if not (or $isBucket (isAbs $to)) }}{{ fail "to must be an absolute path on the nodes, or s3://BUCKET/FOLDER" }}{{ end }}
{{- $files := dict "cacert" .Values.etcd.caFile "cert" .Values.etcd.certFile "key" .Values.etcd.keyFile }}
{{- $labels := dict "app.kubernetes.io/name" .Chart.Name "app.kubernetes.io/instance" .Release.Name -}}
apiVersion: apps/v1
kind: {{ ternary "Deployment" "DaemonSet" $isBucket }}
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  {{- if $isBucket }}
  replicas: 1
  # Two pods on one node would need the same metrics port.
  strategy: { type: Recreate }
  {{- end }}
  selector:
    matchLabels:
      {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- toYaml $labels | nindent 8 }}
    spec:
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      automountServiceAccountToken: false
      enableServiceLinks: false
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      containers:
        - name: follow
          {{- with .Values.image }}
          image: {{ list .registry .repository | compact | join "/" }}:{{ .tag | default $.Chart.AppVersion }}
          imagePullPolicy: {{ .pullPolicy }}
          {{- end }}
          args:
            - backup
            - follow
            - {{ quote $to }}
            - --keep-for={{ required "keepFor must be a duration, such as 24h" .Values.keepFor }}
            {{- with .Values.maxSize }}
            - {{ printf "--max-size=%v" . | quote }}
            {{- end }}
            {{- /* Kubernetes expands $(NAME) in arguments, and $$ is a literal $. */}}
            {{- range .Values.exclude }}
            - {{ printf "--exclude=%s" (replace "$" "$$" .) | quote }}
            {{- end }}
            {{- range .Values.recipients }}
            - {{ printf "--recipient=%s" (trim .) | quote }}
            {{- end }}
            {{- with .Values.metricsAddress }}
            - {{ printf "--metrics-address=%v" . | quote }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          # Variables instead of flags, so that they also apply to the commands of `kubectl exec`.
          env:
            - { name: ALMADIA_ENDPOINTS, value: {{ join "," .Values.etcd.endpoints | quote }} }
            {{- range $name, $path := $files }}
            - { name: ALMADIA_{{ upper $name }}, value: {{ quote $path }} }
            {{- end }}
            - { name: XDG_STATE_HOME, value: /tmp }
            {{- if not (has (toString .Values.minFreeSpace) (list "" "<nil>")) }}
            - { name: ALMADIA_MIN_FREE_SPACE, value: {{ quote .Values.minFreeSpace }} }
            {{- end }}
          {{- with .Values.existingSecret }}
          envFrom: [{ secretRef: { name: {{ quote . }} } }]
          {{- end }}
          workingDir: /tmp
          resources: {{ toJson .Values.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            # Only root can read kubeadm's keys.
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            {{- range $name, $path := $files }}
            - { name: {{ $name }}, mountPath: {{ quote $path }}, readOnly: true }
            {{- end }}
            {{- if not $isBucket }}
            - { name: archive, mountPath: {{ quote $to }} }
            {{- end }}
            - { name: tmp, mountPath: /tmp }
      volumes:
        {{- range $name, $path := $files }}
        - { name: {{ $name }}, hostPath: { path: {{ quote $path }}, type: File } }
        {{- end }}
        {{- if not $isBucket }}
        - { name: archive, hostPath: { path: {{ quote $to }}, type: DirectoryOrCreate } }
        {{- end }}
        - { name: tmp, emptyDir: {} }
