apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "kvstore.metadata" (list . "") | nindent 2 }}
spec:
  # maxUnavailable would overlook a StatefulSet that has no pod at the moment, and allow a second eviction.
  minAvailable: {{ sub (include "kvstore.nodes" . | fromJsonArray | len) 1 }}
  selector:
    matchLabels:
      {{- include "kvstore.nodeSelector" . | nindent 6 }}
