{{- $pod := include "kvstore.jobPod" (list . "test") | fromYaml }}
{{- $hook := dict "annotations" (dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation") }}
apiVersion: v1
kind: Pod
metadata:
  {{- merge $hook $pod.metadata (include "kvstore.metadata" (list . "-test") | fromYaml) | toYaml | nindent 2 }}
spec:
  {{- toYaml $pod.spec | nindent 2 }}
  activeDeadlineSeconds: 120
  serviceAccountName: {{ include "kvstore.name" . | quote }}
  containers:
    - name: status
      {{- include "kvstore.jobContainer" . | nindent 6 }}
      command: [kvctl, cluster, status]
      env:
        {{- include "kvstore.clientEnv" . | nindent 8 }}
      volumeMounts:
        - {name: credentials, mountPath: /etc/kvstore, readOnly: true}
  volumes:
    {{- include "kvstore.clientVolume" (list . "admin") | nindent 4 }}
