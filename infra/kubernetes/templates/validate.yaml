{{- /* Checks what values.schema.json cannot express, and reports all problems together. It renders nothing. */}}
{{- $problems := list }}
{{- $name := include "kvstore.name" . }}
{{- $zones := include "kvstore.zones" . | fromJson }}
{{- $nodes := include "kvstore.nodes" . | fromJsonArray | len }}
{{- $replicas := int .Values.ring.replicas }}
{{- $replicasInOneZone := div (add $replicas (len $zones) -1) (len $zones) }}

{{- if and (not .Values.zones) (not .Values.acceptZoneOutage) }}
{{- $problems = append $problems (printf "zones: name three zones, as in --set 'zones={a,b,c}'; to list yours: kubectl get nodes -L %s; for a trial without zones: --set acceptZoneOutage=true,nodesPerZone=3" .Values.topologyKey) }}
{{- else if and .Values.zones (ne (len $zones) (len .Values.zones)) }}
{{- $problems = append $problems "zones: a zone is listed twice, or two differ only in case or punctuation" }}
{{- else if and (ge (mul 2 $replicasInOneZone) $replicas) (not .Values.acceptZoneOutage) }}
{{- $problems = append $problems (printf "zones: one zone would hold %d of %d replicas, so its loss would stop the cluster; add a zone, or set acceptZoneOutage=true" $replicasInOneZone $replicas) }}
{{- else if lt $nodes $replicas }}
{{- $problems = append $problems (printf "nodesPerZone: %d replicas need as many nodes; set it to at least %d" $replicas $replicasInOneZone) }}
{{- end }}

{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,42}[a-z0-9])?$" $name) }}
{{- $problems = append $problems (printf "fullnameOverride: %q cannot name the chart's objects; set it to at most 44 of a-z, 0-9 and '-', starting with a letter" $name) }}
{{- end }}
{{- if include "kvstore.nameIsTaken" . }}
{{- $problems = append $problems (printf "fullnameOverride: the store would replace the Service %s; %s" $name (include "kvstore.nameFix" .)) }}
{{- end }}
{{- with $path := include "kvstore.dependencyPath" . }}
{{- /* Subcharts share no other object than .Release. */}}
{{- with get $.Release (print "kvstore/" $name) }}
{{- $problems = append $problems (printf "%s.fullnameOverride: the store %s is also named %s; give the new one another name" $path . $name) }}
{{- end }}
{{- $_ := set $.Release (print "kvstore/" $name) $path }}
{{- end }}
{{- range $zone, $_ := $zones }}
{{- if gt (len (print $name "-" $zone)) 52 }}
{{- $problems = append $problems (printf "fullnameOverride: the StatefulSet %s-%s has more than 52 characters; set a shorter name" $name $zone) }}
{{- end }}
{{- end }}
{{- if hasKey (.Values.nodeSelector | default dict) .Values.topologyKey }}
{{- $problems = append $problems (printf "nodeSelector: remove %s, which zones selects" .Values.topologyKey) }}
{{- end }}
{{- range $place, $labels := dict "commonLabels" .Values.commonLabels "podLabels" .Values.podLabels "jobs.podLabels" .Values.jobs.podLabels }}
{{- range $key, $_ := $labels }}
{{- if regexMatch "^(app.kubernetes.io/(name|instance|component|version|managed-by)$|kvstore/)" $key }}
{{- $problems = append $problems (printf "%s: remove %s, which the chart sets" $place $key) }}
{{- end }}
{{- end }}
{{- end }}

{{- $reserved := "^(name|zone|data-dir|join|bootstrap|replicas|partitions|authentication|config|container|(listen|advertise)-.*|.*-file)$" }}
{{- range $key, $_ := .Values.settings }}
{{- if regexMatch $reserved $key }}
{{- $problems = append $problems (printf "settings.%s: the chart manages this setting; remove it, and see zones, ring, service and tls" $key) }}
{{- end }}
{{- end }}
{{- if has "memory" (values (pick (.Values.settings | default dict) "storage-engine" "engine")) }}
{{- $problems = append $problems "settings.storage-engine: memory loses a node's data at every restart; use sled or fjall" }}
{{- end }}
{{- range .Values.extraEnv }}
{{- if hasPrefix "KVNODE_" (toString .name) }}
{{- $problems = append $problems (printf "extraEnv: move %s to settings, where it is checked" .name) }}
{{- end }}
{{- end }}

{{- range $key, $token := include "kvstore.tokens" . | fromJson }}
{{- if not $token.role }}
{{- $problems = append $problems (printf "tokens.%s.role: set it to metrics, read, write or admin" $key) }}
{{- else if and (eq $key "admin") (or (ne $token.role "admin") $token.expires $token.rate) }}
{{- $problems = append $problems "tokens.admin: the chart's Jobs use this token; set only its existingSecret and graceSeconds" }}
{{- else if and $token.prefix (has $token.role (list "admin" "metrics")) }}
{{- $problems = append $problems (printf "tokens.%s.prefix: only the roles read and write take a prefix" $key) }}
{{- else if hasSuffix "*" (toString $token.prefix) }}
{{- $problems = append $problems (printf "tokens.%s.prefix: a prefix has no wildcards; leave out the *" $key) }}
{{- end }}
{{- end }}

{{- with .Values.tls }}
{{- if and .certManager.enabled .existingSecret }}
{{- $problems = append $problems "tls: set either existingSecret or certManager.enabled" }}
{{- else if and .certManager.enabled (not .certManager.issuerRef.name) }}
{{- $problems = append $problems "tls.certManager.issuerRef.name: name an issuer that fills in ca.crt" }}
{{- end }}
{{- end }}
{{- if and .Values.backup.enabled (eq (empty .Values.backup.s3) (empty .Values.backup.existingClaim)) }}
{{- $problems = append $problems "backup: set either s3 or existingClaim" }}
{{- end }}
{{- if and .Values.monitoring.prometheusRule (not .Values.monitoring.podMonitor) }}
{{- $problems = append $problems "monitoring.prometheusRule: the rules need the labels of the PodMonitor; set monitoring.podMonitor=true" }}
{{- end }}
{{- if and .Values.monitoring.podMonitor .Values.networkPolicy.enabled (not .Values.networkPolicy.monitoring) }}
{{- $problems = append $problems "networkPolicy.monitoring: admit Prometheus, as in [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]" }}
{{- end }}
{{- if and (ne .Values.service.type "ClusterIP") .Values.networkPolicy.enabled (not (contains "\"ipBlock\":" (toJson .Values.networkPolicy.clients))) }}
{{- $problems = append $problems "networkPolicy.clients: admit the clients outside Kubernetes, as in [{ipBlock: {cidr: 10.0.0.0/8}}]" }}
{{- end }}
{{- $shutdown := add .Values.shutdownDelaySeconds 25 }}
{{- if lt (int .Values.terminationGracePeriodSeconds) $shutdown }}
{{- $problems = append $problems (printf "terminationGracePeriodSeconds: a node needs up to 25 s after shutdownDelaySeconds; set it to at least %d" $shutdown) }}
{{- end }}
{{- if ge (int .Values.rollout.soakSeconds) (int .Values.rollout.progressDeadlineSeconds) }}
{{- $problems = append $problems "rollout.progressDeadlineSeconds: set it above rollout.soakSeconds plus the time that a pod takes to restart" }}
{{- end }}

{{- if $problems }}
{{- fail (print "invalid values:\n- " (join "\n- " $problems)) }}
{{- end }}
