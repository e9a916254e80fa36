{{- include "almadia.values" . }}
{{- define "almadia.sizeMap" -}}
# Apart from the StatefulSet, so that another size does not change the pods' template and restart every member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "almadia.fullname" . }}-size
  labels:
    {{- include "almadia.labels" . | nindent 4 }}
  {{- with include "almadia.annotations" (dict "root" .) }}
  {{- . | nindent 2 }}
  {{- end }}
data:
  # How many members, ordinals from 0, found the cluster: read at a start with an empty disk.
  cluster-size: {{ include "almadia.size" . | quote }}
  # How many there are to be, where a file says so.
  wished-size: {{ int .Values.replicaCount | quote }}
{{- end }}
{{- include "almadia.object" (dict "root" . "text" (include "almadia.sizeMap" .)) }}
