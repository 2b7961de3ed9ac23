{{- if (.Values.backup).enabled }}
{{- $backup := .Values.backup }}
{{- $name := include "trow.name" . }}
{{- $scheme := include "trow.scheme" . }}
{{- $service := printf "%s://%s.%s.svc:%v" $scheme $name .Release.Namespace .Values.service.port }}
{{- /* For a restore: nodes without a cluster are not ready, so the Service leads nowhere. */}}
{{- $firstPod := printf "%s://%s-0.%s-peers.%s.svc:5000" $scheme $name $name .Release.Namespace }}
{{- if and $backup.url $backup.existingClaim }}
{{- fail "backup.url and backup.existingClaim are two destinations: set only one" }}
{{- end }}
{{- if and $backup.url (not (or $backup.existingSecret $backup.serviceAccount $backup.instanceRole (get (default dict $backup.env) "AWS_ACCESS_KEY_ID"))) }}
{{- fail "backup.url needs credentials: set backup.existingSecret, backup.serviceAccount or backup.instanceRole" }}
{{- end }}
{{- $location := list (default "/backup" $backup.url) }}
{{- if and $backup.url $backup.instanceRole }}{{ $location = append $location "--instance-role" }}{{ end }}
{{- $args := concat (list "backup") $location (list (printf "--keep=%d" (int $backup.keep))) }}
{{- if $backup.verify }}{{ $args = append $args "--verify" }}{{ end }}
{{- if $backup.pruneOtherClusters }}{{ $args = append $args "--prune-other-clusters" }}{{ end }}
{{- $restore := default dict $backup.restore }}
{{- if and $restore.cluster $restore.backup }}
{{- fail "backup.restore.cluster and backup.restore.backup each select a backup: set only one" }}
{{- end }}
{{- $restoreArgs := concat (list "restore") $location }}
{{- with $restore.cluster }}{{ $restoreArgs = append $restoreArgs (print "--cluster=" .) }}{{ end }}
{{- with $restore.backup }}{{ $restoreArgs = append $restoreArgs (print "--backup=" .) }}{{ end }}
{{- if $restore.olderPolicies }}{{ $restoreArgs = append $restoreArgs "--older-policies" }}{{ end }}
{{- with $restore.existing }}{{ $restoreArgs = append $restoreArgs (ternary "--keep-existing" "--yes" (eq . "keep")) }}{{ end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "trow.jobName" . }}-backup
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  {{- with $backup.timeZone }}
  timeZone: {{ quote . }}
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    {{- with include "trow.stringMap" (list .Values.commonLabels) }}
    metadata:
      labels:
        {{- . | nindent 8 }}
    {{- end }}
    spec:
      backoffLimit: 3
      # Exit code 4 is an incomplete backup: the cluster has lost blobs or platforms, which a retry cannot change.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes:
              operator: In
              values: [4]
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template:
        {{- include "trow.backupPod" (dict "root" . "component" "backup" "args" $args "server" $service) | nindent 8 }}
---
# A template for manually created restore Jobs.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "trow.jobName" . }}-restore
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
spec:
  suspend: true
  # 31 February: the CronJob never runs, even if it is resumed.
  schedule: "0 0 31 2 *"
  jobTemplate:
    {{- with include "trow.stringMap" (list .Values.commonLabels) }}
    metadata:
      labels:
        {{- . | nindent 8 }}
    {{- end }}
    spec:
      # Do not retry, so that the operator sees the first error.
      backoffLimit: 0
      template:
        {{- include "trow.backupPod" (dict "root" . "component" "restore" "args" $restoreArgs "server" $firstPod "readOnly" true) | nindent 8 }}
{{- if not (or $backup.existingClaim $backup.url) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ include "trow.backupClaim" . }}
  namespace: {{ .Release.Namespace }}
  # Omits the `instance` label, which the manual uses to delete and resize the data volumes.
  {{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
  {{- include "trow.metadata" (dict "root" . "component" "backup" "overrides" (dict "app.kubernetes.io/instance" nil) "annotations" $keep) | nindent 2 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.storageClass }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ $backup.size }}
---
{{- $pod := include "trow.backupPod" (dict "root" . "component" "bind" "args" (list "--version")) }}
# Most storage classes bind a claim only when a Pod uses it, and `helm --wait` would wait for the first backup.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job's template is immutable, so the name includes its hash.
  name: {{ include "trow.jobName" . }}-bind-{{ sha256sum $pod | trunc 8 }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
spec:
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
