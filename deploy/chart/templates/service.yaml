{{- include "almadia.values" . }}
{{- define "almadia.service" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "almadia.setName" . }}
  labels:
    {{- include "almadia.labelsWith" (dict "root" . "own" (dict "app.kubernetes.io/component" "client")) | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" . "own" .Values.service.annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- $fields := list "clusterIP" "externalIPs" "sessionAffinity" "sessionAffinityConfig" }}
  {{- if ne .Values.service.type "ClusterIP" }}{{ $fields = append $fields "externalTrafficPolicy" }}{{ end }}
  {{- if eq .Values.service.type "LoadBalancer" }}{{ $fields = concat $fields (list "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges") }}{{ end }}
  {{- range $field := $fields }}
  {{- with index $.Values.service $field }}
  {{ $field }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.ipFamilies }}
  ipFamilies:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "almadia.selectorLabels" . | nindent 4 }}
  ports:
    - name: {{ default "client" .Values.service.clientPortNameOverride }}
      port: {{ int .Values.service.ports.client }}
      targetPort: client
      {{- with .Values.service.nodePort }}
      nodePort: {{ int . }}
      {{- end }}
    {{- with .Values.service.extraPorts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.service" .)) }}
