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
app.kubernetes.io/name: {{ default .Chart.Name .Values.nameOverride | toYaml }}
app.kubernetes.io/instance: {{ .Release.Name | toYaml }}
app.kubernetes.io/component: node
{{- end }}

{{- define "trow.mirrorSelector" -}}
app.kubernetes.io/name: {{ default .Chart.Name .Values.nameOverride | toYaml }}
app.kubernetes.io/instance: {{ .Release.Name | toYaml }}
app.kubernetes.io/component: mirror
{{- end }}

{{- define "trow.image" -}}
{{- with .Values.image -}}
{{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ include "trow.tag" $ }}{{ end }}
{{- end }}
{{- end }}

{{/* Joins a list of registries with commas, each spelled as `trow node-config` names its directory. */}}
{{- define "trow.registries" -}}
{{- $hosts := list -}}
{{- range join "," . | lower | splitList "," -}}
  {{- $host := regexReplaceAll "^https?://|/+$" . "" -}}
  {{- $hosts = append $hosts (regexReplaceAll "^((index|registry-1)\\.docker\\.io|registry\\.hub\\.docker\\.com)$" $host "docker.io") -}}
{{- end -}}
{{- join "," $hosts -}}
{{- end }}

{{/* Helm reads every number in a values file as a float, which drops the 0 of 1.10 and rounds beyond 15 digits. */}}
{{- define "trow.tag" -}}
{{- $tag := .Values.image.tag -}}
{{- $text := ternary "" (include "trow.string" $tag) (kindIs "invalid" $tag) -}}
{{- if and (kindIs "float64" $tag) (not (regexMatch "^[0-9]{1,15}$" $text)) -}}
  {{- fail (printf "image.tag: YAML read the tag as the number %s, which may differ from what you wrote. Put it in quotes, or use --set-string" $text) -}}
{{- end -}}
{{- default .Chart.AppVersion $text -}}
{{- end }}

{{/* The Secret that opens the cluster: `admin.token` in it is the administrator's password. */}}
{{- define "trow.clusterSecret" -}}
{{ default (printf "%s-cluster" (include "trow.name" .)) .Values.cluster.existingSecret }}
{{- end }}

{{/* All names by which clients come, as JSON. */}}
{{- define "trow.hostnames" -}}
{{ concat .Values.hostnames (compact (list .Values.ingress.host)) (.Values.ingress.extraHosts | default list) .Values.httpRoute.hostnames | uniq | toJson }}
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

{{/*
The `trafficDistribution` field for `root` and the preference `wanted`.
Kubernetes knows only the name PreferClose before 1.34, and later versions warn that it is now PreferSameZone.
*/}}
{{- define "trow.trafficDistribution" -}}
{{- $wanted := .wanted | default "" -}}
{{- if has $wanted (list "PreferClose" "PreferSameZone") -}}
{{- $wanted = ternary "PreferSameZone" "PreferClose" (semverCompare ">=1.34.0-0" .root.Capabilities.KubeVersion.Version) -}}
{{- end -}}
{{- with $wanted }}trafficDistribution: {{ . }}{{ end -}}
{{- end }}

{{/* The IP family fields of every Service. */}}
{{- define "trow.ipFamilies" -}}
{{- $fields := dict -}}
{{- range $key, $value := pick .Values.service "ipFamilyPolicy" "ipFamilies" -}}
  {{- if $value }}{{ $_ := set $fields $key $value }}{{ end -}}
{{- end -}}
{{- with $fields }}{{ toYaml . }}{{ end -}}
{{- end }}

{{/* The address that the nodes listen on. `[::]` accepts IPv4 too. */}}
{{- define "trow.listenAddress" -}}
{{- $service := .Values.service -}}
{{- $ipv6 := or (has "IPv6" ($service.ipFamilies | default list)) (hasSuffix "DualStack" ($service.ipFamilyPolicy | default "")) -}}
{{- ternary "[::]" "0.0.0.0" $ipv6 -}}
{{- end }}

{{/* The `<namespace>/<name>` of the Secret in which Trow generates the mirror's credential, or nothing if it does not. */}}
{{- define "trow.mirrorSecret" -}}
{{- with .Values.mirror -}}
{{- if and .enabled $.Values.kubernetes.enabled (eq .runtime "containerd") (not .existingSecret) -}}
{{- printf "%s/%s-mirror-login" (default $.Release.Namespace .namespace) (include "trow.name" $) -}}
{{- end -}}
{{- end -}}
{{- end }}
