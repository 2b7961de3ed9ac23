{{- if .Values.kubernetes.enabled }}
{{- $declaration := include "trow.declaration" . }}
{{- if gt (len $declaration) (mul 1023 1024) }}
{{- fail "policies and robots: together they exceed 1023 KiB and do not fit into a ConfigMap. Remove the largest policy from the values, and set it with `trow apply`" }}
{{- end }}
# The leader watches this ConfigMap and applies it, so whoever can write it is an administrator of Trow.
# It exists even if nothing is declared, because a missing ConfigMap would not delete the last robot account.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "trow.name" . }}-policies
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
data:
  {{- regexReplaceAll "(?m)^ +$" (dict "declaration.yaml" $declaration | toYaml | nindent 2) "" }}
{{- end }}
