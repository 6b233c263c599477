{{- /* The Job that runs after a revision is applied. Its permissions are no hooks, so it outlasts Helm's timeout. */}}
{{- /* The reconciler shares them. */}}
{{- $name := print (include "kvstore.name" .) "-rollout" }}
{{- $metadata := include "kvstore.metadata" (list . "-rollout") }}
{{- $release := include "kvstore.release" . | fromYaml }}
{{- $read := list $release.tls.secret $release.gossip.secret $release.tokenFileSecret }}
{{- range $release.tokens }}{{ $read = append $read .secret }}{{ end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $release.nodes }}}
  - {apiGroups: [""], resources: [pods], verbs: [delete, patch], resourceNames: {{ toJson $release.nodes }}}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, patch], resourceNames: [{{ $release.record }}]}
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: {{ toJson $read }}}
  - {apiGroups: [""], resources: [secrets], verbs: [patch], resourceNames: [{{ $release.tokenFileSecret }}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- $metadata | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    # PostSync would wait for ready pods, and new pods become ready only through this Job.
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation,HookSucceeded
spec:
  {{- include "kvstore.hookJob" (list . "rollout") | nindent 2 }}
