{{/* The parts that the chart's pods share. */}}

{{/* Quotes a container's argument. The kubelet would otherwise expand $(NAME) in it. */}}
{{- define "kvstore.argument" -}}
{{ replace "$" "$$" . | quote }}
{{- end }}

{{/* The user's settings as flags. Unlike a misspelt variable, a misspelt flag is an error. */}}
{{- define "kvstore.settings" -}}
- --container
{{- range $key, $value := .Values.settings }}
{{- if not (kindIs "invalid" $value) }}
{{- range ternary $value (list $value) (kindIs "slice" $value) }}
- {{ include "kvstore.argument" (printf "--%s=%s" $key (ternary . (toJson .) (kindIs "string" .))) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "kvstore.container" -}}
{{- with .Values.image -}}
{{- $tag := ternary .tag (toJson .tag) (kindIs "string" .tag) }}
{{- if not .tag }}{{ $tag = $.Chart.AppVersion }}{{ end -}}
image: {{ print .repository (ternary (print ":" $tag) (print "@" .digest) (empty .digest)) | quote }}
imagePullPolicy: {{ .pullPolicy }}
{{- end }}
securityContext: {{ toJson .Values.securityContext }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "kvstore.pod" -}}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- range $key, $value := pick .Values "imagePullSecrets" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list $ COMPONENT). The start of a Job's pod template, up to the first fields of its spec. */}}
{{- define "kvstore.jobPod" -}}
{{- $root := first . -}}
metadata:
  labels:
    {{- include "kvstore.storeSelector" $root | nindent 4 }}
    app.kubernetes.io/component: {{ last . }}
    {{- with merge dict ($root.Values.jobs.podLabels | default dict) ($root.Values.commonLabels | default dict) }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $root.Values.jobs.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "kvstore.pod" $root | nindent 2 }}
  {{- with $root.Values.nodeSelector }}
  nodeSelector: {{ toJson . }}
  {{- end }}
  {{- /* A network plugin admits a new pod only after a delay, so retries must use the same pod. Hooks retry by themselves. */}}
  restartPolicy: {{ get (dict "prepare" "Never" "rollout" "Never" "reconciler" "Always") (last .) | default "OnFailure" }}
{{- end }}

{{- define "kvstore.jobContainer" -}}
{{ include "kvstore.container" . }}
resources: {{ toJson .Values.jobs.resources }}
{{- end }}

{{- define "kvstore.clientEnv" -}}
- {name: KVCTL_ENDPOINT, value: "https://{{ include "kvstore.serviceHost" . }}:{{ .Values.service.port }}"}
- {name: KVCTL_CA_FILE, value: /etc/kvstore/ca.crt}
- {name: KVCTL_TOKEN_FILE, value: /etc/kvstore/token}
{{- end }}

{{/* Takes (list $ TOKEN). It ends with the sources, so that the caller can add some. */}}
{{- define "kvstore.clientVolume" -}}
- name: credentials
  projected:
    defaultMode: 288 # 0440
    sources:
      - secret:
          name: {{ include "kvstore.tlsSecret" (first .) | quote }}
          items: [{key: ca.crt, path: ca.crt}]
      - secret:
          name: {{ (get (include "kvstore.tokens" (first .) | fromJson) (last .)).secret | quote }}
          items: [{key: token, path: token}]
{{- end }}

{{/* Takes (list $ JOB). The spec of the prepare or rollout Job; it ends within the pod's spec. */}}
{{- define "kvstore.hookJob" -}}
{{- $root := first . -}}
backoffLimit: 3
ttlSecondsAfterFinished: 86400
podFailurePolicy:
  rules:
    - action: Ignore
      onPodConditions: [{type: DisruptionTarget, status: "True"}]
    # Bad values, no progress, and a refusal. Another attempt would end the same way.
    - action: FailJob
      onExitCodes: {operator: In, values: [2, 12, 13]}
template:
  {{- include "kvstore.jobPod" . | nindent 2 }}
    serviceAccountName: {{ include "kvstore.name" $root }}-{{ last . }}
    containers:
      {{- include "kvstore.hookContainer" . | nindent 6 }}
{{- end }}

{{/* Takes (list $ COMPONENT). The container of those Jobs and of the reconciler. */}}
{{- define "kvstore.hookContainer" -}}
{{- $root := first . }}
{{- $release := include "kvstore.release" $root | fromYaml }}
{{- if eq (last .) "prepare" }}
{{- $_ := set $release "objects" (include "kvstore.checkedObjects" $root | fromJson) }}
{{- if include "kvstore.nameWarning" $root }}
{{- $_ := set $release "suspectedCollision" (dict "revisionSecret" (include "kvstore.revisionSecret" $root) "fix" (include "kvstore.nameFix" $root)) }}
{{- end }}
{{- end -}}
- name: {{ last . }}
  {{- include "kvstore.jobContainer" $root | nindent 2 }}
  command: [kvctl, __helm-hook, {{ last . }}]
  args:
    - {{ include "kvstore.argument" (toJson $release) }}
{{- end }}

{{/* Takes (list $ COMPONENTS). Jobs call the Kubernetes API and S3, whose addresses the chart cannot know. */}}
{{- define "kvstore.jobPolicy" -}}
podSelector:
  matchLabels:
    {{- include "kvstore.storeSelector" (first .) | nindent 4 }}
  matchExpressions:
    - {key: app.kubernetes.io/component, operator: In, values: {{ toJson (last .) }}}
policyTypes: [Ingress, Egress]
egress: [{}]
{{- end }}
