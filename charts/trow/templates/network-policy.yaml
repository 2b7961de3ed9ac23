{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "trow.name" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "trow.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Open to all sources, because no selector matches the API server or kubelet probes.
    - ports:
        - port: clients
        - port: metrics
        # Also while the webhook is being disabled, because the old Pods serve it until it is unregistered.
        - port: webhook
    - from:
        - podSelector:
            matchLabels:
              {{- include "trow.selector" . | nindent 14 }}
      ports:
        - port: peers
{{- end }}
