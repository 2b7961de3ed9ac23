{{- if and (not .Values.kubernetes.enabled) (not .Values.cluster.existingSecret) }}
{{- fail "cluster.existingSecret: required when kubernetes.enabled is false. Create the Secret with: trow cluster init --out cluster && kubectl create secret generic NAME --from-file=cluster" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "trow.name" . }}
  namespace: {{ .Release.Namespace }}
  {{- /* Tells a new cluster to wait for its access policy. It is not in the Pod template, where a change would restart the nodes. */}}
  {{- $declared := dict "trow.io/declared" (include "trow.declared" . | default (ternary "none" nil .Values.kubernetes.enabled)) }}
  {{- include "trow.metadata" (dict "root" . "annotations" $declared) | nindent 2 }}
spec:
  replicas: {{ required "replicas: required, because Kubernetes would default to 1 and scale the cluster down" .Values.replicas }}
  serviceName: {{ include "trow.name" . }}-peers
  # OrderedReady would deadlock, because the first Pod cannot form a quorum alone.
  podManagementPolicy: Parallel
  {{- $strategy := .Values.updateStrategy | default dict }}
  updateStrategy:
    type: {{ $strategy.type | default "RollingUpdate" }}
    {{- if and $strategy.rollingUpdate (ne (toString $strategy.type) "OnDelete") }}
    rollingUpdate:
      {{- toYaml $strategy.rollingUpdate | nindent 6 }}
    {{- end }}
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "trow.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "trow.stringMap" (list .Values.commonLabels .Values.podLabels (include "trow.selector" . | fromYaml)) | nindent 8 }}
      annotations:
        {{- include "trow.settingsAnnotation" . | nindent 8 }}
        {{- $container := dict }}
        {{- if or .Values.extraContainers .Values.extraInitContainers }}{{ $container = dict "kubectl.kubernetes.io/default-container" "trow" }}{{ end }}
        {{- with include "trow.stringMap" (list $container .Values.podAnnotations) }}
        {{- . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "trow.pod" . | nindent 6 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- /* No commonLabels or commonAnnotations: this template is immutable, so changing them would fail the upgrade. */}}
        labels:
          {{- include "trow.stringMap" (list .Values.persistence.labels (include "trow.selector" . | fromYaml)) | nindent 10 }}
        {{- with include "trow.stringMap" (list .Values.persistence.annotations) }}
        annotations:
          {{- . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: {{ toJson .Values.persistence.accessModes }}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
