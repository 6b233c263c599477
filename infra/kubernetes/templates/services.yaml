{{- with include "kvstore.nameWarning" . }}
# {{ . }}
{{ end -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "kvstore.metadata" (list . "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "kvstore.nodeSelector" . | nindent 4 }}
  ports:
    - {name: https, port: {{ .Values.service.port }}, targetPort: https, protocol: TCP}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "kvstore.metadata" (list . "-peers") | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "kvstore.nodeSelector" . | nindent 4 }}
  ports:
    - {name: https, port: 8080, protocol: TCP}
    - {name: peer, port: 7946, protocol: TCP}
    - {name: gossip, port: 7947, protocol: UDP}
