{{- include "almadia.values" . }}
{{- $args := list "check" (printf "--endpoints=%s" (include "almadia.endpoint" .)) }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.testPod" (dict "root" . "name" "check" "args" $args))) }}
