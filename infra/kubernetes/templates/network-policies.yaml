{{- if .Values.networkPolicy.enabled }}
{{- $nodes := dict "matchLabels" (include "kvstore.nodeSelector" . | fromYaml) | toJson }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "kvstore.metadata" (list . "") | nindent 2 }}
spec:
  podSelector: {{ $nodes }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{protocol: TCP, port: 7946}, {protocol: UDP, port: 7947}]
      from:
        - podSelector: {{ $nodes }}
    - ports: [{protocol: TCP, port: 8080}]
      from:
        # The chart's Jobs. This entry also keeps the list from being empty, which would admit everybody.
        - podSelector:
            matchLabels:
              {{- include "kvstore.storeSelector" . | nindent 14 }}
        {{- range concat (.Values.networkPolicy.clients | default list) (.Values.networkPolicy.monitoring | default list) }}
        - {{ toJson . }}
        {{- end }}
  egress:
    - ports: [{protocol: TCP, port: 7946}, {protocol: UDP, port: 7947}]
      to:
        - podSelector: {{ $nodes }}
    # The resolver may be a pod or a cache on the machine.
    - ports: [{protocol: UDP, port: 53}, {protocol: TCP, port: 53}]
    # A policy sees the port of the resolver's pod, which on OpenShift is not that of its Service.
    - ports: [{protocol: UDP, port: 5353}, {protocol: TCP, port: 5353}]
      to:
        - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: openshift-dns}}
    {{- range .Values.networkPolicy.extraEgress }}
    - {{ toJson . }}
    {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "kvstore.metadata" (list . "-jobs") | nindent 2 }}
spec:
  {{- include "kvstore.jobPolicy" (list . (list "rollout" "reconciler" "backup" "restore" "test")) | nindent 2 }}
{{- end }}
