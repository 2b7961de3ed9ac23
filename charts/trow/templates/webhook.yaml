{{- if .Values.webhook.enabled }}
# Initially empty, so that a failed installation blocks no Pods. The leader adds `webhooks` while a policy is in force.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: {{ include "trow.wideName" . }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ include "trow.wideName" . }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
{{- end }}
