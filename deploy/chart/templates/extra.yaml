{{- include "almadia.values" . }}
{{- range concat (default list .Values.extraObjects) (default list .Values.extraDeploy) }}
---
{{ if kindIs "string" . }}{{ tpl . $ }}{{ else }}{{ tpl (toYaml .) $ }}{{ end }}
{{- end }}
