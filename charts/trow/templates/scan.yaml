{{- if (.Values.scan).enabled }}
{{- $scan := .Values.scan }}
{{- $name := include "trow.scanName" . }}
{{- $tls := .Values.tls.existingSecret }}
{{- $defaults := include "trow.scanDefaults" . | fromYaml }}
{{- $trivy := merge dict (($scan.trivy).image | default dict) $defaults.image }}
{{- $resources := dig "resources" $defaults.resources $scan | default dict | deepCopy }}
{{- if not (hasKey (merge dict ($resources.requests | default dict) ($resources.limits | default dict)) "ephemeral-storage") }}
{{- $_ := set $resources "requests" (merge (dict "ephemeral-storage" "10Gi") ($resources.requests | default dict)) }}
{{- end }}
{{- $scheduling := include "trow.podDefaults" . | fromYaml }}
{{- with include "trow.stringMap" (list $scan.nodeSelector) }}{{ $_ := set $scheduling "nodeSelector" (fromYaml .) }}{{ end }}
{{- with $scan.tolerations }}{{ $_ := set $scheduling "tolerations" (include "trow.stringValues" . | fromYamlArray) }}{{ end }}
{{- with $scan.affinity | default (pick (.Values.affinity | default dict) "nodeAffinity") }}{{ $_ := set $scheduling "affinity" . }}{{ end }}
{{- with $scan.priorityClassName }}{{ $_ := set $scheduling "priorityClassName" . }}{{ end }}
# The worker's identity in Trow. It has no Kubernetes API permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" . "component" "scan") | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" . "component" "scan") | nindent 2 }}
spec:
  # A second worker would only repeat the same scans.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "trow.scanSelector" . | nindent 6 }}
  template:
    metadata:
      {{- include "trow.podMetadata" (dict "root" . "selector" (include "trow.scanSelector" . | fromYaml) "values" $scan) | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with $scheduling }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- include "trow.podSecurityContext" . | nindent 6 }}
      initContainers:
        - name: trivy
          image: {{ $trivy.repository }}{{ with $trivy.digest }}@{{ . }}{{ else }}:{{ $trivy.tag }}{{ end }}
          imagePullPolicy: {{ $trivy.pullPolicy }}
          command: [cp, /usr/local/bin/trivy, /trivy/trivy]
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "trow.trivySecurityContext" . | nindent 10 }}
          {{- with $resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: trivy
              mountPath: /trivy
      containers:
        - name: worker
          image: {{ include "trow.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - scan
            - worker
            - --server={{ include "trow.scheme" . }}://{{ include "trow.name" . }}.{{ .Release.Namespace }}.svc:{{ .Values.service.port }}
            - --token-file=/token/token
            - --temp-dir=/scratch
            - --trivy=/trivy/trivy
            {{- if $tls }}
            - --ca-file=/tls/tls.crt
            - --tls-server-name={{ include "trow.certificateName" . }}
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "trow.securityContext" . | nindent 10 }}
          {{- with $resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: scratch
              mountPath: /scratch
            - name: trivy
              mountPath: /trivy
              readOnly: true
            - name: token
              mountPath: /token
              readOnly: true
            {{- if $tls }}
            - name: tls
              mountPath: /tls
              readOnly: true
            {{- end }}
      volumes:
        - name: scratch
          emptyDir:
            sizeLimit: {{ $scan.tempSize | default $defaults.tempSize | quote }}
        - name: trivy
          emptyDir: {}
        - name: token
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  audience: {{ include "trow.scanAudience" . | quote }}
                  expirationSeconds: 3600
        {{- if $tls }}
        - name: tls
          secret:
            secretName: {{ $tls }}
            items:
              - key: tls.crt
                path: tls.crt
        {{- end }}
---
# The worker parses untrusted images and can pull all others. It gets its databases through Trow.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" . "component" "scan") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "trow.scanSelector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress:
    # Policies apply to the Pod's port, not the Service's.
    - to:
        - podSelector:
            matchLabels:
              {{- include "trow.selector" . | nindent 14 }}
      ports:
        - { protocol: TCP, port: 5000 }
    # DNS. No selector matches every cluster's resolver, such as NodeLocal DNSCache.
    - ports:
        - { protocol: UDP, port: 53 }
        - { protocol: TCP, port: 53 }
        {{- if include "trow.openshift" . }}
        - { protocol: UDP, port: 5353 }
        - { protocol: TCP, port: 5353 }
        {{- end }}
{{- end }}
