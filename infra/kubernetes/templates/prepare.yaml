{{- /* The Job that runs before a revision is applied. Whatever it needs must be a hook too. */}}
{{- define "kvstore.prepareMetadata" -}}
{{ include "kvstore.metadata" (list (first .) "-prepare") }}
annotations:
  helm.sh/hook: pre-install,pre-upgrade,pre-rollback
  helm.sh/hook-weight: {{ last . | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  argocd.argoproj.io/hook: PreSync
  argocd.argoproj.io/sync-wave: {{ last . | quote }}
  argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
{{- end }}
{{- $name := print (include "kvstore.name" .) "-prepare" }}
{{- $release := include "kvstore.release" . | fromYaml }}
{{- $written := list $release.tokenFileSecret }}
{{- $read := list $release.tls.secret $release.gossip.secret $release.tokenFileSecret }}
{{- if $release.tls.generate }}
{{- $written = append $written $release.tls.secret }}
{{- $read = append $read $release.caSecret }}
{{- end }}
{{- range $release.tokens }}{{ $read = append $read .secret }}{{ end }}
{{- if include "kvstore.nameWarning" . }}{{ $read = append $read (include "kvstore.revisionSecret" .) }}{{ end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvstore.prepareMetadata" (list . -2) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "kvstore.prepareMetadata" (list . -2) | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
  # Kubernetes cannot limit `create` to names.
  - {apiGroups: [""], resources: [secrets, configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: {{ toJson $read }}}
  - {apiGroups: [""], resources: [secrets], verbs: [patch], resourceNames: {{ toJson $written }}}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, patch], resourceNames: [{{ $release.record }}]}
  # For dry runs, which have no verb of their own.
  {{- range $resource, $objects := include "kvstore.checkedObjects" . | fromJson }}
  - {apiGroups: [{{ regexReplaceAll "/?v1$" (first $objects).apiVersion "" | quote }}], resources: [{{ $resource }}], verbs: [create]}
  {{- end }}
  {{- if $release.dependency }}
  - {apiGroups: [""], resources: [pods], verbs: [patch], resourceNames: {{ toJson $release.nodes }}}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "kvstore.prepareMetadata" (list . -1) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "kvstore.prepareMetadata" (list . -2) | nindent 2 }}
spec:
  {{- include "kvstore.jobPolicy" (list . (list "prepare")) | nindent 2 }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "kvstore.prepareMetadata" (list . 0) | nindent 2 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- include "kvstore.hookJob" (list . "prepare") | nindent 2 }}
      # A wrong image or setting fails here, before any node has it.
      initContainers:
        - name: check-config
          {{- include "kvstore.jobContainer" . | nindent 10 }}
          args:
            - check-config
            {{- include "kvstore.settings" . | nindent 12 }}
