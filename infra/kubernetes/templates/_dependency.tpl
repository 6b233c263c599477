{{/* What differs when another chart has this one as a dependency. */}}

{{/* The place of this chart's values among those of the root chart, such as "kvstore" or "backend.cache". */}}
{{- define "kvstore.dependencyPath" -}}
{{ .Template.BasePath | dir | splitList "/charts/" | rest | join "." }}
{{- end }}

{{- define "kvstore.nameRequest" -}}
{{- $key := print (include "kvstore.dependencyPath" .) ".fullnameOverride" -}}
{{ $key }}: the store would be named {{ .Release.Name }}, and could replace the application's Service; set it to {{ .Release.Name }}-{{ lower .Chart.Name }}, or to {{ .Release.Name }} if the store is already installed
{{- end }}

{{/* The parent charts that would name their objects like the store, by the convention of `helm create`. */}}
{{- define "kvstore.namesakes" -}}
{{- $charts := list }}
{{- range .Template.BasePath | dir | splitList "/charts/" | initial }}
{{- if and (not $.Values.fullnameOverride) (contains . $.Release.Name) }}{{ $charts = append $charts . }}{{ end }}
{{- end }}
{{- toJson $charts }}
{{- end }}

{{/*
Not empty if the default name is known to be taken. A suspicion is left to the prepare Job, because Argo CD renders an
existing store like a new one, and often within a chart that has the release's name but no objects.
*/}}
{{- define "kvstore.nameIsTaken" -}}
{{- $name := .Release.Name }}
{{- if not (or .Chart.IsRoot .Values.fullnameOverride (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-ring"))) }}
{{- with lookup "v1" "Service" .Release.Namespace $name }}
{{- if ne (dig "metadata" "labels" "app.kubernetes.io/name" "" .) "kvstore" }}true{{ end }}
{{- end }}
{{- if .Release.IsInstall }}
{{- range include "kvstore.namesakes" . | fromJsonArray }}
{{- $parent := dict "Chart" (dict "Name" .) "Values" (pick $.Values "global") }}
{{- range $key, $value := pick $ "Release" "Template" "Capabilities" }}{{ $_ := set $parent $key $value }}{{ end }}
{{- /* An empty block calls the template of that name if there is one, and does not replace it. */}}
{{- if eq (tpl (printf `{{ block "%s.fullname" . }}{{ end }}` .) $parent) $name }}true{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
