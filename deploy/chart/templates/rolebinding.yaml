{{- include "almadia.values" . }}
{{- define "almadia.roleBinding" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "almadia.fullname" . }}
  labels:
    {{- include "almadia.labels" . | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" .) }}
  {{- . | nindent 2 }}
  {{- end }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "almadia.fullname" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "almadia.serviceAccountName" . }}
{{- end }}
{{- if and .Values.rbac.create (include "almadia.asksApi" .) }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.roleBinding" .)) }}
{{- end }}
