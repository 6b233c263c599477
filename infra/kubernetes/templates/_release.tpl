{{/* Names and lists that follow from the values. Structured results are JSON or YAML. */}}

{{- define "kvstore.name" -}}
{{ .Values.fullnameOverride | default .Release.Name }}
{{- end }}

{{- define "kvstore.releaseSelector" -}}
app.kubernetes.io/name: kvstore
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* A parent chart may have several stores in its release. */}}
{{- define "kvstore.storeSelector" -}}
{{ include "kvstore.releaseSelector" . }}
{{- if not .Chart.IsRoot }}
kvstore/cluster: {{ include "kvstore.name" . | quote }}
{{- end }}
{{- end }}

{{- define "kvstore.nodeSelector" -}}
{{ include "kvstore.storeSelector" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "kvstore.labels" -}}
{{ include "kvstore.releaseSelector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Takes (list $ SUFFIX). It ends with the labels, so that the caller can add some. */}}
{{- define "kvstore.metadata" -}}
{{- $root := first . -}}
name: {{ print (include "kvstore.name" $root) (last .) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "kvstore.labels" $root | nindent 2 }}
{{- end }}

{{/* Maps each zone's name in kvstore to its label value, which allows more characters. */}}
{{- define "kvstore.zones" -}}
{{- $zones := dict }}
{{- range .Values.zones }}
{{- $_ := set $zones (regexReplaceAll "[._]" (toString . | lower) "-") (toString .) }}
{{- end }}
{{- $zones | default (dict "any" "") | toJson }}
{{- end }}

{{- define "kvstore.nodes" -}}
{{- $nodes := list }}
{{- range $zone, $_ := include "kvstore.zones" . | fromJson }}
{{- range until (int $.Values.nodesPerZone) }}
{{- $nodes = append $nodes (printf "%s-%s-%d" (include "kvstore.name" $) $zone .) }}
{{- end }}
{{- end }}
{{- toJson $nodes }}
{{- end }}

{{- define "kvstore.serviceHost" -}}
{{ include "kvstore.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "kvstore.peersHost" -}}
{{ include "kvstore.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The names in the nodes' certificate. The wildcards let a cluster grow without a new one. */}}
{{- define "kvstore.hosts" -}}
{{- $name := include "kvstore.name" . }}
{{- $hosts := list "*.kvnode.internal" "localhost" $name (printf "%s.%s" $name .Release.Namespace) }}
{{- range list (include "kvstore.serviceHost" .) (include "kvstore.peersHost" .) (print "*." (include "kvstore.peersHost" .)) }}
{{- $hosts = concat $hosts (list . (printf "%s.%s" . $.Values.clusterDomain)) }}
{{- end }}
{{- concat $hosts (.Values.tls.extraHosts | default list) | uniq | toJson }}
{{- end }}

{{- define "kvstore.tlsSecret" -}}
{{- $suffix := ternary "-certificate" "-tls" .Values.tls.certManager.enabled }}
{{- .Values.tls.existingSecret | default (print (include "kvstore.name" .) $suffix) }}
{{- end }}

{{/* The user's tokens and the chart's own, each with its Secret. */}}
{{- define "kvstore.tokens" -}}
{{- $tokens := dict "admin" (dict "role" "admin") }}
{{- if .Values.backup.enabled }}{{ $_ := set $tokens "backup" (dict "role" "read") }}{{ end }}
{{- if .Values.monitoring.podMonitor }}{{ $_ := set $tokens "metrics" (dict "role" "metrics") }}{{ end }}
{{- range $key, $token := .Values.tokens }}
{{- if kindIs "map" $token }}
{{- $_ := set $tokens $key (merge (deepCopy $token) (get $tokens $key | default dict)) }}
{{- end }}
{{- end }}
{{- range $key, $token := $tokens }}
{{- $_ := set $token "generate" (not $token.existingSecret) }}
{{- $_ := set $token "graceSeconds" (dig "graceSeconds" (ternary 0 86400 $token.generate) $token | int) }}
{{- $_ := set $token "secret" ($token.existingSecret | default (printf "%s-token-%s" (include "kvstore.name" $) $key)) }}
{{- end }}
{{- toJson $tokens }}
{{- end }}

{{/* The input of the Jobs; see kvctl/src/kubernetes/release.rs. */}}
{{- define "kvstore.release" -}}
{{- $name := include "kvstore.name" . -}}
namespace: {{ .Release.Namespace | quote }}
{{- /* Argo CD would prune objects that have the instance label and are not in the chart. */}}
labels: {{ merge (dict "kvstore/cluster" $name) (.Values.commonLabels | default dict) | toJson }}
selector: app.kubernetes.io/name=kvstore,app.kubernetes.io/instance={{ .Release.Name }},app.kubernetes.io/component=node
nodes: {{ include "kvstore.nodes" . }}
apiPort: 8080
replicas: {{ int .Values.ring.replicas }}
partitions: {{ int .Values.ring.partitions }}
acceptZoneOutage: {{ .Values.acceptZoneOutage | default false }}
soakSeconds: {{ int .Values.rollout.soakSeconds }}
progressDeadlineSeconds: {{ int .Values.rollout.progressDeadlineSeconds }}
record: {{ $name }}-ring
awaitRestore: {{ .Values.awaitRestore | default false }}
startEmpty: {{ .Values.startEmpty | default "" | quote }}
{{- if .Values.backup.enabled }}
backups:
  location: {{ .Values.backup.s3 | default (print "the claim " .Values.backup.existingClaim) | quote }}
  restoreJob: {{ $name }}-restore
{{- end }}
hosts: {{ include "kvstore.hosts" . }}
caSecret: {{ $name }}-ca
tls:
  secret: {{ include "kvstore.tlsSecret" . | quote }}
  generate: {{ not (or .Values.tls.existingSecret .Values.tls.certManager.enabled) }}
gossip:
  secret: {{ .Values.gossip.existingSecret | default (print $name "-gossip") | quote }}
  generate: {{ not .Values.gossip.existingSecret }}
tokenFileSecret: {{ $name }}-tokens
adminSecret: {{ (include "kvstore.tokens" . | fromJson).admin.secret | quote }}
tokens: {{ include "kvstore.tokens" . }}
{{- if not .Chart.IsRoot }}
dependency:
  name: {{ quote $name }}
  path: {{ include "kvstore.dependencyPath" . | quote }}
{{- end }}
{{- end }}

{{/* The objects that take free-form values, by resource, for the prepare Job's dry run. */}}
{{- define "kvstore.checkedObjects" -}}
{{- $resources := dict "StatefulSet" "statefulsets" "Service" "services" "NetworkPolicy" "networkpolicies" "CronJob" "cronjobs" }}
{{- $objects := dict }}
{{- range list "statefulsets" "services" "network-policies" "backup" }}
{{- range include (printf "%s/%s.yaml" $.Template.BasePath .) $ | splitList "\n---\n" }}
{{- $object := fromYaml . }}
{{- with get $resources ($object.kind | default "") }}
{{- $_ := set $objects . (append (get $objects . | default list) $object) }}
{{- end }}
{{- end }}
{{- end }}
{{- /* The zones are alike, and an argument is limited to 128 KiB. */}}
{{- set $objects "statefulsets" (slice $objects.statefulsets 0 1) | toJson }}
{{- end }}

{{/* The nodes report a backup's age only after the first one, and only the chart knows that there should be one. */}}
{{- define "kvstore.backupRules" -}}
{{- $seconds := 0 }}
{{- range regexFindAll "[0-9]+[dhms]" .Values.backup.warnAfter -1 }}
{{- $seconds = add $seconds (mul (regexFind "[0-9]+" . | atoi) (get (dict "d" 86400 "h" 3600 "m" 60 "s" 1) (trunc -1 .))) }}
{{- end -}}
name: kvstore-backups
rules:
  - alert: KvstoreBackupMissing
    expr: count(kvnode_ring_epoch) unless count(kvnode_last_backup_timestamp_seconds)
    for: {{ $seconds }}s
    labels: {severity: warning}
    annotations:
      summary: backups are enabled, but none has been completed
      runbook: docs/operations/containers.md
{{- end }}
