{{- include "almadia.values" . }}
{{- $args := list "verify" (printf "--lang=%s" .Values.tests.lang) }}
{{- if .Values.tests.disruptive }}{{ $args = append $args "--disruptive" }}{{ end }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.testPod" (dict "root" . "name" "verify" "args" $args))) }}
