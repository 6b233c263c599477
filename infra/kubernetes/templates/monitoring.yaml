{{- $cluster := printf "%s/%s" .Release.Namespace (include "kvstore.name" .) }}
{{- $metadata := mergeOverwrite (include "kvstore.metadata" (list . "") | fromYaml) (pick .Values.monitoring "labels") }}
{{- if .Values.monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "kvstore.nodeSelector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: https
      scheme: https
      interval: {{ .Values.monitoring.interval }}
      authorization:
        credentials: {name: {{ (include "kvstore.tokens" . | fromJson).metrics.secret | quote }}, key: token}
      tlsConfig:
        serverName: {{ include "kvstore.serviceHost" . }}
        ca:
          secret: {name: {{ include "kvstore.tlsSecret" . | quote }}, key: ca.crt}
      # The labels that the alert rules and the Grafana dashboard expect.
      relabelings:
        - {action: replace, targetLabel: job, replacement: kvnode}
        - {action: replace, targetLabel: node, sourceLabels: [__meta_kubernetes_pod_name]}
        - {action: replace, targetLabel: node_zone, sourceLabels: [__meta_kubernetes_pod_label_kvstore_zone]}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        - {action: replace, targetLabel: kvstore_cluster, replacement: {{ quote $cluster }}}
{{- end }}
{{- if .Values.monitoring.prometheusRule }}
{{- /* One Prometheus may watch several clusters, so each selector is limited to this one. */}}
{{- $rules := .Files.Get "files/kvstore.rules.yml" | fromYaml }}
{{- if .Values.backup.enabled }}
{{- $_ := set $rules "groups" (append $rules.groups (include "kvstore.backupRules" . | fromYaml)) }}
{{- end }}
{{- $scoped := printf "${1}{kvstore_cluster=%q,${2}}" $cluster }}
{{- range $rules.groups }}
{{- range .rules }}
{{- $_ := set . "expr" (regexReplaceAll `\b((?:kv)?node_\w+|up\b)(?:\{([^}]*)\})?` .expr $scoped | replace ",}" "}") }}
{{- $_ := merge .labels (dict "kvstore_cluster" $cluster "namespace" $.Release.Namespace) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  {{- toYaml $rules | nindent 2 }}
{{- end }}
