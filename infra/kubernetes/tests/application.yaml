{{- /* An application that starts only after it has written to the store `kv`. The image's node stands for its server. */}}
{{- $image := print "kvnode:" .Subcharts.kvstore.Chart.AppVersion }}
apiVersion: v1
kind: Service
metadata: {name: {{ .Release.Name }}}
spec:
  selector: {role: client}
  ports: [{name: web, port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: {{ .Release.Name }}}
spec:
  podSelector: {matchLabels: {role: client}}
  policyTypes: [Egress]
  egress: [{}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ .Release.Name }}}
spec:
  selector: {matchLabels: {role: client}}
  template:
    metadata:
      labels: {role: client}
      annotations: {secrets: {{ toJson .Values.secrets | sha256sum | quote }}}
    spec:
      enableServiceLinks: false
      securityContext: {{ toJson .Values.kvstore.podSecurityContext }}
      initContainers:
        - name: migrate
          image: {{ $image }}
          securityContext: {{ toJson .Values.kvstore.securityContext }}
          command: [kvctl, kv, put, shop/schema, migrated]
          env:
            - {name: KVCTL_ENDPOINT, value: "https://kv:8080"}
            - {name: KVCTL_CA_FILE, value: /etc/kvstore/ca.crt}
            - {name: KVCTL_TOKEN_FILE, value: /etc/kvstore/token}
          volumeMounts: [{name: credentials, mountPath: /etc/kvstore, readOnly: true}]
      containers:
        - name: server
          image: {{ $image }}
          securityContext: {{ toJson .Values.kvstore.securityContext }}
          args: [--data-dir=/tmp/data, --storage-engine=memory]
          volumeMounts: [{name: tmp, mountPath: /tmp}]
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: credentials
          projected:
            defaultMode: 288 # 0440
            sources:
              - secret: {name: kv-tls, items: [{key: ca.crt, path: ca.crt}]}
              - secret: {name: kv-token-shop, items: [{key: token, path: token}]}
{{- range $name, $data := .Values.secrets }}
---
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }}}
stringData: {{ toJson $data }}
{{- end }}
