{{/* The names of the Jobs begin with this. A CronJob's has room for 52 characters, and `-restore` needs some of them. */}}
{{- define "trow.jobName" -}}
{{ include "trow.name" . | trunc 44 | trimSuffix "-" }}
{{- end }}

{{- define "trow.backupClaim" -}}
{{ default (printf "%s-backup" (include "trow.name" .)) .Values.backup.existingClaim }}
{{- end }}

{{/*
The template of a Pod that runs `trow` with `args`, and has either access to the bucket, or the volume of backups at
/backup, perhaps `readOnly`.
With `server` it calls that as the administrator.
*/}}
{{- define "trow.backupPod" -}}
{{- $values := .root.Values -}}
{{- $tls := and .server $values.tls.existingSecret -}}
{{- $backup := $values.backup -}}
{{- $ca := and $backup.url $backup.caSecret -}}
metadata:
  # These labels must not match the Services or the PodDisruptionBudget.
  {{- include "trow.podMetadata" (dict "root" .root "component" .component "values" $values.backup) | nindent 2 }}
spec:
  # Each attempt keeps its log.
  restartPolicy: Never
  {{- with $backup.serviceAccount }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "trow.podDefaults" .root }}
  {{- . | nindent 2 }}
  {{- end }}
  {{- include "trow.podSecurityContext" .root | nindent 2 }}
  containers:
    - name: {{ .component }}
      image: {{ include "trow.image" .root }}
      imagePullPolicy: {{ $values.image.pullPolicy }}
      args: {{ toJson .args }}
      {{- with .server }}
      env:
        - name: TROW_SERVER
          value: {{ . }}
        - name: TROW_TOKEN_FILE
          value: /cluster/admin.token
        {{- if $tls }}
        - name: TROW_CA_FILE
          value: /tls/tls.crt
        - name: TROW_TLS_SERVER_NAME
          value: {{ include "trow.certificateName" $.root }}
        {{- end }}
        {{- if $backup.url }}
        - name: TMPDIR
          value: /scratch
        {{- end }}
        {{- if $ca }}
        - name: AWS_CA_BUNDLE
          value: /s3-ca/ca.crt
        {{- end }}
        {{- range $name, $value := $backup.env }}
        - name: {{ quote $name }}
          value: {{ quote $value }}
        {{- end }}
      {{- end }}
      {{- if and .server $backup.existingSecret }}
      envFrom:
        - secretRef:
            name: {{ quote $backup.existingSecret }}
      {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      {{- include "trow.securityContext" .root | nindent 6 }}
      {{- with $values.backup.resources }}
      resources:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        {{- if $backup.url }}
        - name: scratch
          mountPath: /scratch
        {{- else }}
        - name: backup
          mountPath: /backup
          {{- if .readOnly }}
          readOnly: true
          {{- end }}
        {{- end }}
        {{- if $ca }}
        - name: s3-ca
          mountPath: /s3-ca
          readOnly: true
        {{- end }}
        {{- if .server }}
        - name: cluster
          mountPath: /cluster
          readOnly: true
        {{- end }}
        {{- if $tls }}
        - name: tls
          mountPath: /tls
          readOnly: true
        {{- end }}
  volumes:
    {{- if $backup.url }}
    - name: scratch
      emptyDir: {}
    {{- else }}
    - name: backup
      persistentVolumeClaim:
        claimName: {{ include "trow.backupClaim" .root }}
    {{- end }}
    {{- if $ca }}
    - name: s3-ca
      secret:
        secretName: {{ quote $ca }}
        items:
          - key: ca.crt
            path: ca.crt
    {{- end }}
    {{- if .server }}
    - name: cluster
      secret:
        secretName: {{ include "trow.clusterSecret" .root }}
        items:
          - key: admin.token
            path: admin.token
    {{- end }}
    {{- if $tls }}
    - name: tls
      secret:
        secretName: {{ $values.tls.existingSecret }}
        items:
          - key: tls.crt
            path: tls.crt
    {{- end }}
{{- end }}
