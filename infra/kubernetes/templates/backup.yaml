{{- $backup := .Values.backup }}
{{- if $backup.enabled }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvstore.metadata" (list . "-backup") | nindent 2 }}
  {{- with $backup.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
automountServiceAccountToken: false
{{- range $command, $token := dict "backup" "backup" "restore" "admin" }}
{{- $identity := and (eq $command "restore") $backup.identitySecret }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "kvstore.metadata" (list $ (print "-" $command)) | nindent 2 }}
spec:
  {{- if eq $command "backup" }}
  schedule: {{ quote $backup.schedule }}
  timeZone: {{ quote $backup.timeZone }}
  {{- else }}
  # Only a template for `kubectl create job --from`. Even if it is resumed, 31 February never comes.
  suspend: true
  schedule: "0 0 31 2 *"
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $backup.activeDeadlineSeconds }}
      template:
        {{- include "kvstore.jobPod" (list $ $command) | nindent 8 }}
          serviceAccountName: {{ include "kvstore.name" $ }}-backup
          containers:
            - name: {{ $command }}
              {{- include "kvstore.jobContainer" $ | nindent 14 }}
              command: [kvctl, {{ $command }}]
              args:
                {{- $location := $backup.s3 | default (printf "/backups/%s/" (include "kvstore.name" $)) }}
                {{- if eq $command "backup" }}
                - {{ include "kvstore.argument" $location }}
                - --compress
                - --keep={{ int $backup.keep }}
                - --warn-after={{ $backup.warnAfter }}
                {{- range $backup.encryptTo }}
                - {{ include "kvstore.argument" (print "--encrypt-to=" .) }}
                {{- end }}
                {{- else }}
                # A Job that sets FILE restores that backup, and not the newest one.
                - {{ printf "%s/$(FILE)" (trimSuffix "/" $location | replace "$" "$$") | quote }}
                {{- if $identity }}
                - --identity=/etc/kvstore/identity
                {{- end }}
                {{- if $.Values.awaitRestore }}
                - --finish
                {{- end }}
                {{- end }}
              env:
                {{- include "kvstore.clientEnv" $ | nindent 16 }}
                {{- if eq $command "restore" }}
                - {name: FILE, value: ""}
                {{- end }}
                {{- with $backup.env }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              {{- with $backup.envFrom }}
              envFrom: {{ toJson . }}
              {{- end }}
              volumeMounts:
                - {name: credentials, mountPath: /etc/kvstore, readOnly: true}
                - {name: tmp, mountPath: /tmp}
                {{- if $backup.existingClaim }}
                - {name: backups, mountPath: /backups}
                {{- end }}
          volumes:
            {{- include "kvstore.clientVolume" (list $ $token) | nindent 12 }}
                  {{- if $identity }}
                  - secret:
                      name: {{ quote $identity }}
                      items: [{key: identity, path: identity}]
                  {{- end }}
            - {name: tmp, emptyDir: {}}
            {{- with $backup.existingClaim }}
            - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
            {{- end }}
{{- end }}
{{- end }}
