{{/* Non-empty on OpenShift. */}}
{{- define "trow.openshift" -}}
{{- $wanted := toString .Values.openshift -}}
{{- if not (has $wanted (list "true" "false")) -}}
  {{- /* The convention of many other charts, which a parent chart sets once for all of them. */ -}}
  {{- $global := toString (((.Values.global).compatibility).openshift).adaptSecurityContext -}}
  {{- $wanted = get (dict "force" "true" "disabled" "false") $global | default (.Capabilities.APIVersions.Has "security.openshift.io/v1" | toString) -}}
{{- end -}}
{{- if eq $wanted "true" }}true{{ end -}}
{{- end }}

{{/*
Defaults that `helm upgrade --reuse-values` omits if the release is older than they are. They must match values.yaml.
Such a release also lacks `enabled`, which distinguishes it from one whose user removed a default with null.
*/}}
{{- define "trow.missingDefaults" -}}
{{- if not (hasKey .Values "enabled") -}}
podSecurityContext: { runAsNonRoot: true, runAsUser: auto, runAsGroup: auto, fsGroup: auto, fsGroupChangePolicy: OnRootMismatch, seccompProfile: { type: RuntimeDefault } }
securityContext: &container { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
mirror:
  podSecurityContext: { runAsUser: 0, runAsGroup: 0, seccompProfile: { type: RuntimeDefault } }
  securityContext: *container
  tolerations: [{ operator: Exists }]
  resources: { requests: { cpu: 5m, memory: 16Mi }, limits: { memory: 64Mi } }
{{- end -}}
{{- end }}

{{/* A `securityContext` field from `root` and the list `layers`. Later layers win, and null or "" removes a field. */}}
{{- define "trow.renderSecurityContext" -}}
{{- $context := dict -}}
{{- range .layers -}}
  {{- range $key, $value := . -}}
    {{- $auto := eq (toString $value) "auto" -}}
    {{- if or (has (toJson $value) (list "null" "\"\"" "{}")) (and $auto (include "trow.openshift" $.root)) -}}
      {{- $_ := unset $context $key -}}
    {{- else -}}
      {{- $_ := set $context $key (ternary 65532 $value $auto) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
securityContext:
  {{- toYaml $context | nindent 2 }}
{{- end }}

{{/* For all Pods except the mirror's. */}}
{{- define "trow.podSecurityContext" -}}
{{- $missing := include "trow.missingDefaults" . | fromYaml -}}
{{- include "trow.renderSecurityContext" (dict "root" . "layers" (list $missing.podSecurityContext .Values.podSecurityContext)) -}}
{{- end }}

{{- define "trow.securityContext" -}}
{{- $missing := include "trow.missingDefaults" . | fromYaml -}}
{{- include "trow.renderSecurityContext" (dict "root" . "layers" (list $missing.securityContext .Values.securityContext)) -}}
{{- end }}
