{{- $name := include "kvstore.name" . }}
{{- $release := include "kvstore.release" . | fromYaml }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "kvstore.metadata" (list . "") | nindent 2 }}
automountServiceAccountToken: false
{{- range $zone, $label := include "kvstore.zones" . | fromJson }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "kvstore.metadata" (list . (print "-" $zone)) | nindent 2 }}
    app.kubernetes.io/component: node
spec:
  replicas: {{ int .Values.nodesPerZone }}
  serviceName: {{ $name }}-peers
  # No pod is ready without a quorum, so none may wait for another.
  podManagementPolicy: Parallel
  # RollingUpdate would restart all zones at once and ignore the disruption budget. The rollout Job evicts instead.
  updateStrategy: {type: OnDelete}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  # Kubernetes refuses any change here. It may match another store, but a StatefulSet owns only pods with its name.
  selector:
    matchLabels:
      {{- include "kvstore.releaseSelector" . | nindent 6 }}
      app.kubernetes.io/component: node
      kvstore/zone: {{ quote $zone }}
  template:
    metadata:
      labels:
        {{- include "kvstore.nodeSelector" . | nindent 8 }}
        kvstore/zone: {{ quote $zone }}
        {{- with merge dict (.Values.podLabels | default dict) (.Values.commonLabels | default dict) }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- $path := ternary dict (dict "kvstore/dependency" (include "kvstore.dependencyPath" .)) .Chart.IsRoot }}
      {{- with merge $path (.Values.podAnnotations | default dict) }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "kvstore.pod" . | nindent 6 }}
      serviceAccountName: {{ quote $name }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      {{- with merge (ternary dict (dict .Values.topologyKey $label) (empty $label)) (.Values.nodeSelector | default dict) }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "kvstore.nodeSelector" . | nindent 20 }}
        {{- end }}
      containers:
        - name: kvnode
          {{- include "kvstore.container" . | nindent 10 }}
          resources: {{ toJson .Values.resources }}
          args:
            {{- include "kvstore.settings" . | nindent 12 }}
          env:
            - {name: KVNODE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: KVNODE_ZONE, value: {{ quote $zone }}}
            - {name: KVNODE_ADVERTISE_ADDRESS, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: KVNODE_JOIN, value: "{{ include "kvstore.peersHost" . }}:7946"}
            # The volume's root belongs to root, so the node could not make it private.
            - {name: KVNODE_DATA_DIR, value: /var/lib/kvnode/data}
            - {name: KVNODE_CA_FILE, value: /etc/kvstore/ca.crt}
            - {name: KVNODE_CERT_FILE, value: /etc/kvstore/tls.crt}
            - {name: KVNODE_KEY_FILE, value: /etc/kvstore/tls.key}
            - {name: KVNODE_GOSSIP_KEY_FILE, value: /etc/kvstore/keyring}
            - {name: KVNODE_TOKENS_FILE, value: /etc/kvstore/tokens}
            {{- if .Values.tls.apiSecret }}
            - {name: KVNODE_API_CERT_FILE, value: /etc/kvstore/api.crt}
            - {name: KVNODE_API_KEY_FILE, value: /etc/kvstore/api.key}
            {{- end }}
            # For `kubectl exec POD -- kvctl`.
            - {name: KVCTL_CA_FILE, value: /etc/kvstore/ca.crt}
            - {name: KVCTL_TOKEN_FILE, value: /etc/kvstore/token}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: https, containerPort: 8080, protocol: TCP}
            - {name: peer, containerPort: 7946, protocol: TCP}
            - {name: gossip, containerPort: 7947, protocol: UDP}
          {{- /* Equal volumes fill together, and a Service without ready pods would refuse reads and deletes too. */}}
          {{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz?exclude=disk" }}
          {{ $probe }}:
            httpGet: {scheme: HTTPS, port: https, path: {{ quote $path }}}
            {{- with get $.Values $probe }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
          lifecycle:
            preStop:
              sleep: {seconds: {{ int .Values.shutdownDelaySeconds }}}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kvnode}
            - {name: credentials, mountPath: /etc/kvstore, readOnly: true}
      volumes:
        - name: credentials
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret:
                  name: {{ quote $release.tls.secret }}
                  items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
              - secret:
                  name: {{ quote $release.gossip.secret }}
                  items: [{key: keyring, path: keyring}]
              - secret:
                  name: {{ quote $release.tokenFileSecret }}
                  items: [{key: tokens, path: tokens}]
              - secret:
                  name: {{ quote $release.adminSecret }}
                  items: [{key: token, path: token}]
                  optional: true
              {{- with .Values.tls.apiSecret }}
              - secret:
                  name: {{ quote . }}
                  items: [{key: tls.crt, path: api.crt}, {key: tls.key, path: api.key}]
              {{- end }}
  # Kubernetes refuses any change here, so these labels have no version.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels: {kvstore/cluster: {{ quote $name }}}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.persistence.size }}}
{{- end }}
{{- end }}
