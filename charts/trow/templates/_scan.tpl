{{/* The name of the scan worker's Deployment, ServiceAccount and NetworkPolicy. The nodes and access policies refer to it. */}}
{{- define "trow.scanName" -}}
{{ include "trow.name" . }}-scan
{{- end }}

{{/* Each label differs from the Trow nodes', so that an anti-affinity rule on any of theirs ignores the worker. */}}
{{- define "trow.scanSelector" -}}
app.kubernetes.io/name: trow-scan
app.kubernetes.io/instance: {{ include "trow.scanName" . }}
app.kubernetes.io/component: scan
{{- end }}

{{/* Never empty, because the API server would accept a token with the default audience. */}}
{{- define "trow.scanAudience" -}}
{{ (.Values.access).audience | default "trow" }}
{{- end }}

{{/* Defaults that `helm upgrade --reuse-values` omits if the release predates scanning. They must match values.yaml. */}}
{{- define "trow.scanDefaults" -}}
image: { repository: ghcr.io/aquasecurity/trivy, tag: "0.76.1", pullPolicy: IfNotPresent }
resources: { requests: { cpu: 1, memory: 2Gi }, limits: { memory: 2Gi } }
tempSize: 30Gi
{{- end }}

{{/* Trivy's image runs as root. If neither the values nor OpenShift choose a user, this selects that of Trow's image. */}}
{{- define "trow.trivySecurityContext" -}}
{{- $pod := (include "trow.podSecurityContext" . | fromYaml).securityContext -}}
{{- $container := (include "trow.securityContext" . | fromYaml).securityContext -}}
{{- $user := ternary dict (dict "runAsUser" "auto") (hasKey $pod "runAsUser") -}}
{{- include "trow.renderSecurityContext" (dict "root" . "layers" (list $user $container)) -}}
{{- end }}
