{{- include "almadia.values" . }}
{{- define "almadia.pdb" -}}
# By what may be missing, not by what must be there: so it follows every change of the size by itself.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "almadia.fullname" . }}
  labels:
    {{- include "almadia.labels" . | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" .) }}
  {{- . | nindent 2 }}
  {{- end }}
spec:
  maxUnavailable: {{ .Values.pdb.maxUnavailable }}
  selector:
    matchLabels:
      {{- include "almadia.selectorLabels" . | nindent 6 }}
{{- end }}
{{- if .Values.pdb.create }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.pdb" .)) }}
{{- end }}
