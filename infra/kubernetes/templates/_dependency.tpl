{{/* What differs when another chart has this one as a dependency. */}}

{{/* The place of this chart's values among those of the root chart, such as "kvstore" or "backend.cache". */}}
{{- define "kvstore.dependencyPath" -}}
{{ .Template.BasePath | dir | splitList "/charts/" | rest | join "." }}
{{- end }}

{{- define "kvstore.nameFix" -}}
set {{ include "kvstore.dependencyPath" . }}.fullnameOverride to {{ .Release.Name }}-{{ lower .Chart.Name }}, or to {{ .Release.Name }} if the store is already installed
{{- end }}

{{/*
Not empty if a parent chart would name its objects like the store, by the convention of `helm create`. This is only a
guess, because a subchart sees neither its parent's values nor its objects. The prepare Job checks it.
*/}}
{{- define "kvstore.nameWarning" -}}
{{- $isSuspect := false }}
{{- range .Template.BasePath | dir | splitList "/charts/" | initial }}
{{- if contains . $.Release.Name }}{{ $isSuspect = true }}{{ end }}
{{- end }}
{{- if and $isSuspect (not .Values.fullnameOverride) -}}
Warning: the application's Service may have the store's name, {{ .Release.Name }}; {{ include "kvstore.nameFix" . }}
{{- end }}
{{- end }}

{{/* The Secret in which Helm stores the objects of this revision. */}}
{{- define "kvstore.revisionSecret" -}}
sh.helm.release.v1.{{ .Release.Name }}.v{{ .Release.Revision }}
{{- end }}

{{/* Not empty if the namespace has another Service with the default name of a new store. */}}
{{- define "kvstore.nameIsTaken" -}}
{{- $name := .Release.Name }}
{{- if not (or .Chart.IsRoot .Values.fullnameOverride (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-ring"))) }}
{{- with lookup "v1" "Service" .Release.Namespace $name }}
{{- if ne (dig "metadata" "labels" "app.kubernetes.io/name" "" .) "kvstore" }}true{{ end }}
{{- end }}
{{- end }}
{{- end }}
