{{- /* It has the hooks' input but is no hook, so Argo CD also notices a value that changes nothing else. */}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "kvstore.metadata" (list . "-reconciler") | nindent 2 }}
spec:
  replicas: 1
  revisionHistoryLimit: 0
  # The previous revision's pod must not write the token file last.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "kvstore.releaseSelector" . | nindent 6 }}
      app.kubernetes.io/component: reconciler
      kvstore/cluster: {{ include "kvstore.name" . | quote }}
  template:
    {{- $pod := include "kvstore.jobPod" (list . "reconciler") | fromYaml }}
    {{- $_ := set $pod.metadata.labels "kvstore/cluster" (include "kvstore.name" .) }}
    {{- /* A new pod starts the cluster again if that is down, and this revision may be the fix. */}}
    {{- $nodes := include (print .Template.BasePath "/statefulsets.yaml") . | sha256sum }}
    {{- $_ := merge $pod.metadata (dict "annotations" (dict "kvstore/statefulsets" $nodes)) }}
    {{- toYaml $pod | nindent 4 }}
      serviceAccountName: {{ include "kvstore.name" . }}-rollout
      containers:
        {{- include "kvstore.hookContainer" (list . "reconciler") | nindent 8 }}
