{{- $service := .Values.service -}}
{{- $external := has $service.type (list "NodePort" "LoadBalancer") -}}
{{- if and $external $service.nodePort .Values.mirror.enabled (eq (int $service.nodePort) (int .Values.mirror.nodePort)) -}}
{{- fail "service.nodePort: must differ from mirror.nodePort" -}}
{{- end -}}
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trow.name" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" . "labels" $service.labels "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ $service.type }}
  {{- if and $external $service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ $service.externalTrafficPolicy }}
  {{- end }}
  {{- range $key, $value := pick $service "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges" }}
  {{- if and $value (eq $service.type "LoadBalancer") }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  {{- with include "trow.trafficDistribution" (dict "root" . "wanted" $service.trafficDistribution) }}
  {{ . }}
  {{- end }}
  {{- with include "trow.ipFamilies" . }}
  {{- . | nindent 2 }}
  {{- end }}
  selector:
    {{- include "trow.selector" . | nindent 4 }}
  ports:
    - name: {{ include "trow.scheme" . }}
      port: {{ $service.port }}
      targetPort: clients
      {{- if and $external $service.nodePort }}
      nodePort: {{ int $service.nodePort }}
      {{- end }}
---
# For peer traffic. Pods need DNS records while they join or shut down.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trow.name" . }}-peers
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" . "component" "node") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- with include "trow.ipFamilies" . }}
  {{- . | nindent 2 }}
  {{- end }}
  selector:
    {{- include "trow.selector" . | nindent 4 }}
  ports:
    - name: peers
      port: 5001
      targetPort: peers
    - name: metrics
      port: 5002
      targetPort: metrics
{{- if .Values.webhook.enabled }}
---
# For the API server. A separate Service, so that exposing the registry does not expose the webhook.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trow.name" . }}-webhook
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
spec:
  {{- with include "trow.ipFamilies" . }}
  {{- . | nindent 2 }}
  {{- end }}
  selector:
    {{- include "trow.selector" . | nindent 4 }}
  ports:
    - name: https
      port: 443
      targetPort: webhook
{{- end }}
{{- if .Values.mirror.enabled }}
---
# For container runtimes, which connect to their own Kubernetes node's IP address.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trow.name" . }}-mirror
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
spec:
  type: NodePort
  {{- /* A Kubernetes node that runs a Trow Pod is then unaffected by the failure of another node. The others fall back to their zone. */}}
  {{- $wanted := dig "trafficDistribution" "auto" .Values.mirror }}
  {{- if eq $wanted "auto" }}
  {{- $wanted = $service.trafficDistribution }}
  {{- if and $wanted (semverCompare ">=1.34.0-0" .Capabilities.KubeVersion.Version) }}{{ $wanted = "PreferSameNode" }}{{ end }}
  {{- end }}
  {{- with include "trow.trafficDistribution" (dict "root" . "wanted" $wanted) }}
  {{ . }}
  {{- end }}
  {{- with include "trow.ipFamilies" . }}
  {{- . | nindent 2 }}
  {{- end }}
  selector:
    {{- include "trow.selector" . | nindent 4 }}
  ports:
    - name: {{ include "trow.scheme" . }}
      port: 5000
      targetPort: clients
      nodePort: {{ .Values.mirror.nodePort }}
{{- end }}
