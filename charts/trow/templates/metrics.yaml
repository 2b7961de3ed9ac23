{{- if .Values.metrics.serviceMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "trow.name" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" . "overrides" .Values.metrics.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "trow.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      relabelings:
        # The alert rules and the dashboard expect these labels.
        - targetLabel: job
          replacement: trow
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
{{- end }}
{{- if .Values.metrics.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "trow.name" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" . "overrides" .Values.metrics.labels) | nindent 2 }}
spec:
  {{- /* The file links to the Debian package's copy of the runbooks. */}}
  {{- $runbooks := "runbook: docs/troubleshooting/alerts.md" }}
  {{- with .Values.metrics.runbookUrl }}{{ $runbooks = print "runbook_url: " . }}{{ end }}
  {{- $rules := regexReplaceAllLiteral "runbook_url: [^#]*" (.Files.Get "files/alerts.yml") $runbooks }}
  {{- regexReplaceAll "(?m) +$" ($rules | trim | nindent 2) "" }}
{{- end }}
{{- if .Values.metrics.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "trow.name" . }}-dashboard
  namespace: {{ .Release.Namespace }}
  # Grafana's dashboard sidecar selects the label grafana_dashboard.
  {{- include "trow.metadata" (dict "root" . "labels" (dict "grafana_dashboard" "1") "overrides" .Values.metrics.labels) | nindent 2 }}
data:
  trow.json: |
    {{- .Files.Get "files/grafana-dashboard.json" | trim | nindent 4 }}
{{- end }}
