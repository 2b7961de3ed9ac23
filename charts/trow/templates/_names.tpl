{{/* The name of the StatefulSet. All other names begin with it, here and in the nodes. Pods' labels have room for 63 characters, and the controller and `-webhook` need some of them. */}}
{{- define "trow.name" -}}
{{- $chart := default .Chart.Name .Values.nameOverride -}}
{{- $whole := printf "%s-%s" .Release.Name $chart -}}
{{- if contains $chart .Release.Name }}{{ $whole = .Release.Name }}{{ end -}}
{{- default $whole .Values.fullnameOverride | trunc 48 | trimSuffix "-" -}}
{{- end }}

{{/* What is cluster-wide has the namespace in its name. */}}
{{- define "trow.wideName" -}}
{{ include "trow.name" . }}.{{ .Release.Namespace }}
{{- end }}

{{- define "trow.serviceAccount" -}}
{{- $own := ternary (include "trow.name" .) "default" .Values.serviceAccount.create -}}
{{- default $own .Values.serviceAccount.name -}}
{{- end }}

{{/* By these the nodes' Pods are found. They can never change. */}}
{{- define "trow.selector" -}}
app.kubernetes.io/name: {{ default .Chart.Name .Values.nameOverride }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: node
{{- end }}

{{- define "trow.mirrorSelector" -}}
app.kubernetes.io/name: {{ default .Chart.Name .Values.nameOverride }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: mirror
{{- end }}

{{/* Labels of objects. Templates of Pods do not have them: the version of the chart would restart all nodes. */}}
{{- define "trow.labels" -}}
app.kubernetes.io/name: {{ default .Chart.Name .Values.nameOverride }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "trow.image" -}}
{{- with .Values.image -}}
{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ default $.Chart.AppVersion .tag }}{{ end }}
{{- end }}
{{- end }}

{{/* The Secret that opens the cluster: `admin.token` in it is the administrator's password. */}}
{{- define "trow.clusterSecret" -}}
{{ default (printf "%s-cluster" (include "trow.name" .)) .Values.cluster.existingSecret }}
{{- end }}

{{/* All names by which clients come, as JSON. */}}
{{- define "trow.hostnames" -}}
{{ concat .Values.hostnames (compact (list .Values.ingress.host)) .Values.httpRoute.hostnames | uniq | toJson }}
{{- end }}

{{/* The audience of the tokens that kubelets may get for Pods, if they may. */}}
{{- define "trow.audience" -}}
{{- if .Values.kubernetes.enabled }}{{ (.Values.access).audience | default "" }}{{ end -}}
{{- end }}

{{- define "trow.scheme" -}}
{{ ternary "https" "http" (not (empty .Values.tls.existingSecret)) }}
{{- end }}

{{/* Whether the leader writes the webhook's configuration. */}}
{{- define "trow.writesWebhook" -}}
{{- if and .Values.kubernetes.enabled .Values.webhook.enabled .Values.webhook.managed }}true{{ end -}}
{{- end }}

{{/* Two names for the same: the first is all that Kubernetes knows before 1.34, and later versions warn about it. */}}
{{- define "trow.trafficDistribution" -}}
{{- $wanted := .Values.service.trafficDistribution -}}
{{- if has $wanted (list "PreferClose" "PreferSameZone") -}}
{{- $wanted = ternary "PreferSameZone" "PreferClose" (semverCompare ">=1.34.0-0" .Capabilities.KubeVersion.Version) -}}
{{- end -}}
{{- with $wanted }}trafficDistribution: {{ . }}{{ end -}}
{{- end }}
