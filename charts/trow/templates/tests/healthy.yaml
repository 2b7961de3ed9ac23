# `helm test`: every node is up and has caught up.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "trow.name" . }}-test
  namespace: {{ .Release.Namespace }}
  {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- $annotations := include "trow.stringMap" (list (include "trow.sharedPodAnnotations" . | fromJson) $hook) | fromYaml }}
  {{- include "trow.metadata" (dict "root" . "component" "test" "labels" (include "trow.sharedPodLabels" . | fromJson) "annotations" $annotations) | nindent 2 }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "trow.podDefaults" . }}
  {{- . | nindent 2 }}
  {{- end }}
  {{- include "trow.podSecurityContext" . | nindent 2 }}
  containers:
    - name: wait
      image: {{ include "trow.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [cluster, wait, --for, healthy, --timeout, 2m]
      env:
        - name: TROW_SERVER
          value: {{ include "trow.scheme" . }}://{{ include "trow.name" . }}.{{ .Release.Namespace }}.svc:{{ .Values.service.port }}
        - name: TROW_TOKEN_FILE
          value: /cluster/admin.token
        {{- if .Values.tls.existingSecret }}
        - name: TROW_CA_FILE
          value: /tls/tls.crt
        {{- end }}
      {{- include "trow.securityContext" . | nindent 6 }}
      resources:
        requests: { cpu: 10m, memory: 32Mi }
        limits: { cpu: 500m, memory: 128Mi }
      volumeMounts:
        - name: cluster
          mountPath: /cluster
          readOnly: true
        {{- if .Values.tls.existingSecret }}
        - name: tls
          mountPath: /tls
          readOnly: true
        {{- end }}
  volumes:
    - name: cluster
      secret:
        secretName: {{ include "trow.clusterSecret" . }}
        items:
          - key: admin.token
            path: admin.token
    {{- if .Values.tls.existingSecret }}
    - name: tls
      secret:
        secretName: {{ .Values.tls.existingSecret }}
        items:
          - key: tls.crt
            path: tls.crt
    {{- end }}
