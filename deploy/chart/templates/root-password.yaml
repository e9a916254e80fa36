{{- include "almadia.values" . }}
{{- define "almadia.rootPassword" -}}
{{- $root := include "almadia.root" . | fromYaml -}}
apiVersion: v1
kind: Secret
{{ include "almadia.metadata" (dict "root" . "name" $root.secret "component" "member") }}
data:
  {{ $root.key }}: {{ b64enc .Values.auth.rbac.rootPassword | quote }}
{{- end }}
{{- if and (include "almadia.root" .) (not .Values.auth.rbac.existingSecret) }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.rootPassword" .)) }}
{{- end }}
