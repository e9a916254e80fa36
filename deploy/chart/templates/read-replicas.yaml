{{- include "almadia.values" . }}
{{- /* Renders the voters' StatefulSet, Services and PodDisruptionBudget again, with the values of the read replicas. */}}
{{- if .Values.readReplicas.enabled }}
{{- $values := omit .Values "_omitsReplicas" "leaderPriority" }}
{{- $_ := set $values "replicaCount" .Values.readReplicas.replicaCount }}
{{- $_ = set $values "resources" (default .Values.resources .Values.readReplicas.resources) }}
{{- $_ = set $values "leaderService" dict }}
{{- $_ = set $values "restore" dict }}
{{- $_ = set $values "witness" dict }}
{{- /* Addresses and node ports cannot be shared with the voters' Service. */}}
{{- $_ = set $values "service" (set (pick .Values.service "ports" "clientPortNameOverride" "ipFamilies" "ipFamilyPolicy" "headless") "type" "ClusterIP") }}
{{- /* The file has the number of voters. Without a target size, the leader removes a replica ten minutes after its pod. */}}
{{- if eq .Values.raft.targetSize "file" }}{{ $_ = set $values "raft" (set (omit .Values.raft "targetSize") "targetSize" "fixed") }}{{ end }}
{{- $replicas := set (set (omit . "Values") "Values" $values) "IsReplica" true }}
{{- $templates := list "almadia.statefulset" "almadia.service" "almadia.servicePeers" }}
{{- if .Values.pdb.create }}{{ $templates = append $templates "almadia.pdb" }}{{ end }}
{{- range $templates }}
{{- include "almadia.objects" (dict "root" $ "text" (include . $replicas)) }}
{{- end }}
{{- end }}
