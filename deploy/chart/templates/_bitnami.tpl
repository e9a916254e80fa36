{{/* Values written for bitnami/etcd, by the tables in files/bitnami.yaml. */}}

{{/* Puts them where this chart's templates look. */}}
{{- define "almadia.bitnami" -}}
{{- $values := .Values -}}
{{- range $from, $to := (.Files.Get "files/bitnami.yaml" | fromYaml).moved -}}
{{- $value := (include "almadia.bitnami.get" (dict "values" $values "path" $from) | fromJson).value -}}
{{- if $value -}}
{{- $owner := $values -}}
{{- range splitList "." $to | initial }}{{ $owner = index $owner . }}{{ end -}}
{{- $_ := set $owner (splitList "." $to | last) $value -}}
{{- end -}}
{{- end -}}
{{- with (include "almadia.bitnami.get" (dict "values" $values "path" "startFromSnapshot") | fromJson).value -}}
{{- if .enabled -}}
{{- $_ := set $values.restore "existingClaim" (required "startFromSnapshot needs existingClaim" .existingClaim) -}}
{{- $_ = set $values.restore "from" (default "" .snapshotFilename) -}}
{{- end -}}
{{- end -}}
{{- include "almadia.earlier" . -}}
{{- include "almadia.bitnami.global" . -}}
{{- include "almadia.bitnami.annotations" . -}}
{{- /* Left empty there, where this chart has a number. */ -}}
{{- if not $values.terminationGracePeriodSeconds }}{{ $_ := set $values "terminationGracePeriodSeconds" 30 }}{{ end -}}
{{- if kindIs "string" $values.pdb.maxUnavailable }}{{ $_ := set $values.pdb "maxUnavailable" 1 }}{{ end -}}
{{- end -}}

{{/* Values under the names of earlier releases of this chart. */}}
{{- define "almadia.earlier" -}}
{{- $raft := .Values.raft -}}
{{- with $raft.wishedSize -}}
{{- if not (has $raft.targetSize (list "statefulset" .)) -}}
{{- fail (printf "raft.targetSize is %s and raft.wishedSize, its earlier name, %s: leave the second out" $raft.targetSize .) -}}
{{- end -}}
{{- $_ := set $raft "targetSize" . -}}
{{- end -}}
{{- end -}}

{{/* What a parent chart says for all of its charts. */}}
{{- define "almadia.bitnami.global" -}}
{{- $values := .Values -}}
{{- $global := default dict $values.global -}}
{{- range $global.imagePullSecrets -}}
{{- $name := . -}}
{{- if kindIs "map" . }}{{ $name = .name }}{{ end -}}
{{- $_ := set $values.image "pullSecrets" (append $values.image.pullSecrets $name | uniq) -}}
{{- end -}}
{{- if and $global.defaultStorageClass (not $values.persistence.storageClass) -}}
{{- $_ := set $values.persistence "storageClass" $global.defaultStorageClass -}}
{{- end -}}
{{- $adapt := dig "compatibility" "openshift" "adaptSecurityContext" "" $global -}}
{{- if or (eq $adapt "force") (and (eq $adapt "auto") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- $_ := set $values.openshift "enabled" true -}}
{{- end -}}
{{- end -}}

{{/* The annotations by which a Prometheus without operator finds the pods. The port is ours, whatever was written for etcd's. */}}
{{- define "almadia.bitnami.annotations" -}}
{{- $metrics := default dict .Values.metrics -}}
{{- if $metrics.enabled -}}
{{- $given := tpl (omit (default dict $metrics.podAnnotations) "prometheus.io/port" | toYaml) . | fromYaml -}}
{{- $found := dict "prometheus.io/scrape" "true" "prometheus.io/port" (int .Values.containerPorts.metrics | toString) -}}
{{- $_ := set .Values "podAnnotations" (merge (dict) .Values.podAnnotations $given $found) -}}
{{- end -}}
{{- end -}}

{{/* The value at a path, as JSON: nothing where there is none. (dict "values" map "path" "a.b") */}}
{{- define "almadia.bitnami.get" -}}
{{- $value := .values -}}
{{- range splitList "." .path -}}
{{- if and (kindIs "map" $value) (hasKey $value .) }}{{ $value = index $value . }}{{ else }}{{ $value = "" }}{{ end -}}
{{- end -}}
{{- if and (kindIs "map" $value) (hasKey (default dict $value) "enabled") (not (default dict $value).enabled) }}{{ $value = "" }}{{ end -}}
{{- dict "value" $value | toJson -}}
{{- end -}}

{{/* Fails for what this chart does not do, with the words of the table. */}}
{{- define "almadia.refusals.bitnami" -}}
{{- if or (contains "bitnami" .Values.image.repository) (contains "-debian-" .Values.image.tag) -}}
{{- fail (printf "image is %s:%s: this chart runs Almadia; leave the image's values out" .Values.image.repository .Values.image.tag) -}}
{{- end -}}
{{- range $path, $words := (.Files.Get "files/bitnami.yaml" | fromYaml).refused -}}
{{- if (include "almadia.bitnami.get" (dict "values" $.Values "path" $path) | fromJson).value }}{{ fail (printf "%s: %s" $path $words) }}{{ end -}}
{{- end -}}
{{- if has .Values.resourcesPreset (list "medium" "large" "xlarge" "2xlarge") -}}
{{- fail (printf "resourcesPreset is %s: this chart has no presets; write requests and limits in resources" .Values.resourcesPreset) -}}
{{- end -}}
{{- if eq (toString .Values.networkPolicy.allowExternalEgress) "false" -}}
{{- fail "networkPolicy.allowExternalEgress: leave it out and set networkPolicy.egress" -}}
{{- end -}}
{{- include "almadia.refusals.spread" . -}}
{{- end -}}

{{/* A rule with the labels of other pods would spread nothing, and nobody would notice. */}}
{{- define "almadia.refusals.spread" -}}
{{- $labels := merge (include "almadia.selectorLabels" . | fromYaml) .Values.podLabels -}}
{{- range tpl (toYaml .Values.topologySpreadConstraints) . | fromYamlArray -}}
{{- range $label, $value := dig "labelSelector" "matchLabels" dict . -}}
{{- if ne (toString $value) (get $labels $label | toString) -}}
{{- fail (printf "topologySpreadConstraints: no member has the label %s: %v; their labels are %s" $label $value (toJson $labels)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The names of values that have no effect here, with commas. */}}
{{- define "almadia.bitnami.ignored" -}}
{{- $names := list -}}
{{- range $path, $_ := (.Files.Get "files/bitnami.yaml" | fromYaml).ignored -}}
{{- $value := (include "almadia.bitnami.get" (dict "values" $.Values "path" $path) | fromJson).value -}}
{{- if or $value (kindIs "bool" $value) }}{{ $names = append $names $path }}{{ end -}}
{{- end -}}
{{- join ", " $names -}}
{{- end -}}
