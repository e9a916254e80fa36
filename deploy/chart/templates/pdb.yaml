{{- include "almadia.values" . }}
{{- define "almadia.pdb" -}}
# Unlike minAvailable, maxUnavailable stays correct when the cluster is scaled.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "almadia.setName" . }}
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
