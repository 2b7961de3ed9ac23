{{- /* `helm upgrade --reuse-values` does not add the defaults of new values. */ -}}
{{- $check := .Values.configCheck | default dict -}}
{{- $enabled := and (dig "enabled" true $check) (gt (int .Values.replicas) 0) -}}
{{- /* These volumes may be attached to a running Pod, or need its service account. The check would block every upgrade. */ -}}
{{- range .Values.extraVolumes }}{{ if or .persistentVolumeClaim .csi }}{{ $enabled = false }}{{ end }}{{ end -}}
{{- if $enabled -}}
# Validates the new configuration with the new image before an upgrade changes anything.
# Argo CD also runs it before the first install, so it must not depend on other objects of the release.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "trow.name" . }}-config-check
  namespace: {{ .Release.Namespace }}
  {{- /* No helm.sh/hook-output-log-policy: it crashes Flux's helm-controller 1.6.3. */}}
  {{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "trow.metadata" (dict "root" . "component" "config-check" "annotations" $hook) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ $check.deadlineSeconds | default 120 | int }}
  # Uninstalling does not delete a failed hook.
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      # The selectors and anti-affinity rules of the nodes must not match this Pod.
      # Sidecar injection is disabled, because a service mesh sidecar would keep the Job from completing.
      {{- $labels := dict "app.kubernetes.io/name" "trow-config-check" "app.kubernetes.io/component" "config-check" "sidecar.istio.io/inject" "false" }}
      labels:
        {{- include "trow.stringMap" (list (include "trow.sharedPodLabels" . | fromJson) $labels) | nindent 8 }}
      # trow.io/htpasswd and trow.io/webhooks.yaml are placeholders for the files of the ConfigMap.
      {{- $annotations := dict "linkerd.io/inject" "disabled" "trow.io/htpasswd" "" "trow.io/webhooks.yaml" "validating: []" }}
      {{- $annotations = include "trow.stringMap" (list (include "trow.sharedPodAnnotations" . | fromJson) $annotations) | fromYaml }}
      {{- $isDeclared := include "trow.declared" . }}
      {{- if $isDeclared }}
        {{- $_ := set $annotations "trow.io/declaration" (include "trow.declaration" .) }}
        {{- /* Kubernetes allows 256 KiB for all keys and values. The rest is left for admission controllers. */}}
        {{- $size := 0 }}
        {{- range $key, $value := merge (include "trow.settingsAnnotation" . | fromYaml) $annotations }}{{ $size = add $size (len $key) (len $value) }}{{ end }}
        {{- if gt $size (mul 250 1024) }}
          {{- fail (printf "policies and robots: together with the settings they take %d KiB, but the Pod annotations of the configuration check are limited to 250 KiB. Shorten them, or set configCheck.enabled=false and validate them with `trow apply --check`" (div (add $size 1023) 1024)) }}
        {{- end }}
      {{- end }}
      annotations:
        {{- regexReplaceAll "(?m)^ +$" (toYaml $annotations | nindent 8) "" }}
        {{- include "trow.settingsAnnotation" . | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- if not .Values.serviceAccount.create }}
      # It may provide image pull secrets.
      serviceAccountName: {{ include "trow.serviceAccount" . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with (.Values.affinity).nodeAffinity }}
      affinity:
        nodeAffinity: {{ toJson . }}
      {{- end }}
      {{- with include "trow.podDefaults" . }}
      {{- . | nindent 6 }}
      {{- end }}
      {{- include "trow.podSecurityContext" . | nindent 6 }}
      {{- with .Values.extraInitContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: trow
          image: {{ include "trow.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve, --check]
          env:
            {{- include "trow.env" . | nindent 12 }}
          {{- with .Values.extraEnvFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "trow.securityContext" . | nindent 10 }}
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { cpu: 500m, memory: 128Mi }
          volumeMounts:
            {{- include "trow.volumeMounts" . | nindent 12 }}
        {{- if $isDeclared }}
        - name: declaration
          image: {{ include "trow.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [apply, --check, --source=chart, /declaration/declaration.yaml]
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "trow.securityContext" . | nindent 10 }}
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { cpu: 500m, memory: 128Mi }
          volumeMounts:
            - name: trow-declaration
              mountPath: /declaration
              readOnly: true
        {{- end }}
      volumes:
        {{- if $isDeclared }}
        - name: trow-declaration
          downwardAPI:
            items:
              - path: declaration.yaml
                fieldRef:
                  fieldPath: metadata.annotations['trow.io/declaration']
        {{- end }}
        - name: data
          emptyDir: {}
        - name: config
          downwardAPI:
            items:
              {{- range list "htpasswd" "webhooks.yaml" }}
              - path: {{ . }}
                fieldRef:
                  fieldPath: metadata.annotations['trow.io/{{ . }}']
              {{- end }}
        {{- include "trow.volumes" . | nindent 8 }}
{{- end }}
