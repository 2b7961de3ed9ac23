apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "trow.name" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
spec:
  {{- if not .Values.kubernetes.enabled }}
  maxUnavailable: 1
  {{- else }}
  # The leader sets `maxUnavailable` to 0 while blobs are under-replicated, otherwise to 1. Until it is set, ready Pods cannot be evicted.
  {{- end }}
  # An unready Pod must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "trow.selector" . | nindent 6 }}
