{{- include "almadia.values" . }}
{{- define "almadia.servicePeers" -}}
# DNS names of the members. They must resolve before the pods are ready, because readiness requires a bootstrapped cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "almadia.setPeers" . }}
  labels:
    {{- include "almadia.labelsWith" (dict "root" . "own" (dict "app.kubernetes.io/component" "peers")) | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" . "own" .Values.service.headless.annotations) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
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
    - { name: peer, port: {{ int .Values.raft.peers.port }}, targetPort: peer }
    - { name: client, port: {{ int .Values.containerPorts.client }}, targetPort: client }
    - { name: metrics, port: {{ int .Values.containerPorts.metrics }}, targetPort: metrics }
{{- end }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.servicePeers" .)) }}
