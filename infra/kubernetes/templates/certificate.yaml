{{- if .Values.tls.certManager.enabled }}
{{- $names := list }}
{{- $addresses := list }}
{{- range include "kvstore.hosts" . | fromJsonArray }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "kvstore.metadata" (list . "") | nindent 2 }}
spec:
  secretName: {{ include "kvstore.tlsSecret" . }}
  secretTemplate:
    labels: {kvstore/cluster: {{ include "kvstore.name" . | quote }}}
  issuerRef: {{ toJson .Values.tls.certManager.issuerRef }}
  duration: {{ .Values.tls.certManager.duration }}
  commonName: "*.kvnode.internal"
  dnsNames: {{ toJson $names }}
  {{- with $addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always}
{{- end }}
