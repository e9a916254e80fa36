{{- include "almadia.values" . }}
{{- define "almadia.role" -}}
# The only API permissions of a member{{ if not .Values.leaderService.enabled }}: reading the replica count of its own StatefulSet{{ end }}.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "almadia.fullname" . }}
  labels:
    {{- include "almadia.labels" . | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" .) }}
  {{- . | nindent 2 }}
  {{- end }}
rules:
  {{- if eq .Values.raft.targetSize "statefulset" }}
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "almadia.fullname" . }}{{ if .Values.readReplicas.enabled }}, {{ include "almadia.replica" . }}{{ end }}]
    verbs: [get, watch]
  {{- end }}
  {{- if .Values.leaderService.enabled }}
  # RBAC cannot express "its own pod", so this lists every pod name that the StatefulSet can have.
  - apiGroups: [""]
    resources: [pods]
    resourceNames:
      {{- range $ordinal := until 9 }}
      - {{ include "almadia.fullname" $ }}-{{ $ordinal }}
      {{- end }}
    verbs: [patch]
  {{- end }}
{{- end }}
{{- if and .Values.rbac.create (include "almadia.asksApi" .) }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.role" .)) }}
{{- end }}
