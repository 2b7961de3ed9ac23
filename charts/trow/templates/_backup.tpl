{{/* The names of the Jobs begin with this. A CronJob's has room for 52 characters, and `-restore` needs some of them. */}}
{{- define "trow.jobName" -}}
{{ include "trow.name" . | trunc 44 | trimSuffix "-" }}
{{- end }}

{{- define "trow.backupClaim" -}}
{{ default (printf "%s-backup" (include "trow.name" .)) .Values.backup.existingClaim }}
{{- end }}

{{/*
The template of a Pod that runs `trow` with `args`, and has the volume of backups at /backup, perhaps `readOnly`.
With `server` it calls that as the administrator.
*/}}
{{- define "trow.backupPod" -}}
{{- $values := .root.Values -}}
{{- $tls := and .server $values.tls.existingSecret -}}
metadata:
  # These labels must not match the Services or the PodDisruptionBudget.
  {{- include "trow.podMetadata" (dict "root" .root "component" .component "values" $values.backup) | nindent 2 }}
spec:
  # Each attempt keeps its log.
  restartPolicy: Never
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
      {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      {{- include "trow.securityContext" .root | nindent 6 }}
      {{- with $values.backup.resources }}
      resources:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - name: backup
          mountPath: /backup
          {{- if .readOnly }}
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
    - name: backup
      persistentVolumeClaim:
        claimName: {{ include "trow.backupClaim" .root }}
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
