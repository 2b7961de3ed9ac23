{{- define "trow.pod" -}}
serviceAccountName: {{ include "trow.serviceAccount" . }}
automountServiceAccountToken: {{ .Values.kubernetes.enabled }}
# A Service named trow would give Pods TROW_PORT and others, which look like settings.
enableServiceLinks: false
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with include "trow.podDefaults" . }}
{{ . }}
{{- end }}
# Allows a node to hand over its blobs during a scale-down, or to wait while the quorum depends on it.
terminationGracePeriodSeconds: {{ include "trow.gracePeriod" . }}
{{ include "trow.podSecurityContext" . }}
{{- if .Values.tls.existingSecret }}
# Lets the CLI in this Pod connect with a hostname that the certificate covers.
hostAliases:
  - ip: 127.0.0.1
    hostnames: [{{ include "trow.certificateName" . }}]
{{- end }}
{{- with .Values.affinity }}
affinity:
  {{- toYaml . | nindent 2 }}
{{- end }}
topologySpreadConstraints:
  {{- if .Values.topologySpreadConstraints }}
  {{- toYaml .Values.topologySpreadConstraints | nindent 2 }}
  {{- else }}
  {{- $keys := list "kubernetes.io/hostname" }}
  {{- if eq .Values.zone "topology" }}{{ $keys = append $keys "topology.kubernetes.io/zone" }}{{ end }}
  {{- range $keys }}
  - topologyKey: {{ . }}
    maxSkew: 1
    # DoNotSchedule could keep a Pod away from the Kubernetes node that has its local volume.
    whenUnsatisfiable: ScheduleAnyway
    nodeTaintsPolicy: Honor
    labelSelector:
      matchLabels:
        {{- include "trow.selector" $ | nindent 8 }}
  {{- end }}
  {{- end }}
{{- with .Values.extraInitContainers }}
initContainers:
  {{- toYaml . | nindent 2 }}
{{- end }}
containers:
  - name: trow
    image: {{ include "trow.image" . }}
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    args: [serve]
    env:
      - name: POD_GRACE_PERIOD_SECONDS
        value: {{ include "trow.gracePeriod" . | quote }}
      {{- if and (.Values.scan).enabled .Values.kubernetes.enabled }}
      # The nodes grant `scan` to this account's token. These are not settings, because earlier images reject unknown settings.
      - name: SCAN_WORKER_SERVICE_ACCOUNT
        value: {{ include "trow.scanName" . | quote }}
      - name: SCAN_WORKER_AUDIENCE
        value: {{ include "trow.scanAudience" . | quote }}
      {{- end }}
      {{- with include "trow.mirrorSecret" . }}
      - name: MIRROR_SECRET
        value: {{ quote . }}
      - name: MIRROR_ACCOUNT
        value: system:mirror
      {{- end }}
      {{- /* `trow cache check` evaluates this account. A Pod cannot read a Secret in another namespace. */}}
      {{- with .Values.mirror }}
      {{- if and .enabled .existingSecret (eq .runtime "containerd") (eq (default $.Release.Namespace .namespace) $.Release.Namespace) }}
      - name: MIRROR_ACCOUNT
        valueFrom:
          secretKeyRef: { name: {{ quote .existingSecret }}, key: username, optional: true }
      {{- end }}
      {{- end }}
      {{- include "trow.env" . | nindent 6 }}
    {{- with .Values.extraEnvFrom }}
    envFrom:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    ports:
      - name: clients
        containerPort: 5000
      - name: peers
        containerPort: 5001
      - name: metrics
        containerPort: 5002
      {{- if .Values.webhook.enabled }}
      - name: webhook
        containerPort: 10250
      {{- end }}
    # Checks only the process, because restarts do not restore a lost quorum.
    livenessProbe:
      httpGet:
        path: /healthz
        port: metrics
      periodSeconds: 10
      timeoutSeconds: 5
      failureThreshold: 6
      # A hung process does not react to SIGTERM.
      terminationGracePeriodSeconds: 60
    readinessProbe:
      httpGet:
        path: /readyz
        port: metrics
      periodSeconds: 2
      timeoutSeconds: 2
      failureThreshold: 2
    lifecycle:
      preStop:
        # Keep serving until the endpoint's removal has reached every Kubernetes node.
        sleep:
          seconds: 10
    {{- include "trow.securityContext" . | nindent 4 }}
    {{- with .Values.resources }}
    resources:
      {{- toYaml . | nindent 6 }}
    {{- end }}
    volumeMounts:
      {{- include "trow.volumeMounts" . | nindent 6 }}
  {{- with .Values.extraContainers }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
volumes:
  - name: config
    configMap:
      name: {{ include "trow.name" . }}
  {{- include "trow.volumes" . | nindent 2 }}
{{- end }}

{{/* `--reuse-values` omits this value if the release predates it. */}}
{{- define "trow.gracePeriod" -}}
{{ .Values.terminationGracePeriodSeconds | default 600 | int64 }}
{{- end }}

{{/* The node selector, tolerations and pull secrets of all Pods except the mirror's. */}}
{{- define "trow.podDefaults" -}}
{{- $fields := include "trow.pullSecrets" . | fromYaml -}}
{{- with include "trow.stringMap" (list .Values.nodeSelector) }}{{ $_ := set $fields "nodeSelector" (fromYaml .) }}{{ end -}}
{{- with .Values.tolerations }}{{ $_ := set $fields "tolerations" (include "trow.stringValues" . | fromYamlArray) }}{{ end -}}
{{- with $fields }}{{ toYaml . }}{{ end -}}
{{- end }}

{{/* Parent charts list `global.imagePullSecrets` either as names or as objects with a `name`. */}}
{{- define "trow.pullSecrets" -}}
{{- $secrets := list -}}
{{- $global := (.Values.global).imagePullSecrets -}}
{{- range concat (.Values.image.pullSecrets | default list) (ternary $global list (kindIs "slice" $global)) -}}
  {{- $secrets = append $secrets (ternary . (dict "name" .) (kindIs "map" .)) -}}
{{- end -}}
{{- with $secrets }}{{ dict "imagePullSecrets" (uniq .) | toYaml }}{{ end -}}
{{- end }}

{{/* The nodes and the configuration check share the environment, mounts and volumes below. */}}
{{- define "trow.env" -}}
- name: TROW_CONFIG
  value: /trow-settings/trow.toml
- name: TROW_DATA_DIR
  value: /data
- name: POD_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: TROW_CLUSTER_NAME
  value: $(POD_NAME)
# A short name works with any cluster domain.
- name: TROW_CLUSTER_PEER_ADVERTISE
  value: $(POD_NAME).{{ include "trow.name" . }}-peers:5001
- name: TROW_CLUSTER_ZONE
  valueFrom:
    fieldRef:
      fieldPath: {{ ternary "metadata.labels['topology.kubernetes.io/zone']" "spec.nodeName" (eq .Values.zone "topology") }}
{{- if .Values.cluster.existingSecret }}
- name: TROW_TOKEN_FILE
  value: /cluster/admin.token
{{- end }}
{{- if .Values.tls.existingSecret }}
- name: TROW_SERVER
  value: https://{{ include "trow.certificateName" . }}:5000
- name: TROW_CA_FILE
  value: /tls/tls.crt
{{- end }}
{{- with .Values.extraEnv }}
{{ include "trow.stringValues" . }}
{{- end }}
{{- end }}

{{- define "trow.volumeMounts" -}}
- name: data
  mountPath: /data
- name: trow-settings
  mountPath: /trow-settings
  readOnly: true
# Mount the whole directory, because subPath mounts are never updated.
- name: config
  mountPath: /config
  readOnly: true
{{- range $name, $secret := include "trow.secrets" . | fromJson }}
- name: {{ $name }}
  mountPath: /{{ $name }}
  readOnly: true
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "trow.volumes" -}}
- name: trow-settings
  downwardAPI:
    items:
      - path: trow.toml
        fieldRef:
          fieldPath: metadata.annotations['trow.io/settings']
{{- range $name, $secret := include "trow.secrets" . | fromJson }}
- name: {{ $name }}
  secret:
    secretName: {{ $secret.name }}
    # With explicit items, a missing key delays the Pod and is reported in an event.
    items:
      {{- range $key, $path := $secret.items }}
      - key: {{ $key }}
        path: {{ $path }}
      {{- end }}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Secrets that are mounted, by the folder: each with the keys that it must have and the files that they become. */}}
{{- define "trow.secrets" -}}
{{- $secrets := dict -}}
{{- with .Values.cluster.existingSecret }}{{ $_ := set $secrets "cluster" (dict "name" . "items" (dict "ca.crt" "ca.crt" "ca.key" "ca.key" "join.secret" "join.secret" "admin.token" "admin.token")) }}{{ end -}}
{{- with .Values.tls.existingSecret }}{{ $_ := set $secrets "tls" (dict "name" . "items" (dict "tls.crt" "tls.crt" "tls.key" "tls.key")) }}{{ end -}}
{{- with .Values.auth.existingSecret }}{{ $_ := set $secrets "users" (dict "name" . "items" (dict "htpasswd" "htpasswd")) }}{{ end -}}
{{- with (.Values.auth.sso).existingSecret }}{{ $_ := set $secrets "sso" (dict "name" . "items" (dict "client-secret" "client-secret")) }}{{ end -}}
{{- with .Values.upstreams.existingSecret }}{{ $_ := set $secrets "upstreams" (dict "name" . "items" (dict ".dockerconfigjson" "config.json")) }}{{ end -}}
{{- if and .Values.webhook.enabled .Values.webhook.tls.existingSecret }}{{ $_ := set $secrets "webhook" (dict "name" .Values.webhook.tls.existingSecret "items" (dict "tls.crt" "tls.crt" "tls.key" "tls.key" "ca.crt" "ca.crt")) }}{{ end -}}
{{- range $name, $receiver := .Values.events -}}
{{- with $receiver.existingSecret }}{{ $_ := set $secrets (printf "event-secret-%s" $name) (dict "name" . "items" (dict "token" "token")) }}{{ end -}}
{{- with $receiver.tokenSecret }}{{ $_ := set $secrets (printf "event-token-%s" $name) (dict "name" . "items" (dict "token" "token")) }}{{ end -}}
{{- with $receiver.caSecret }}{{ $_ := set $secrets (printf "event-ca-%s" $name) (dict "name" . "items" (dict "ca.crt" "ca.crt")) }}{{ end -}}
{{- end -}}
{{- range $name, $remote := .Values.remotes -}}
{{- with $remote.existingSecret }}{{ $_ := set $secrets (printf "remote-auth-%s" $name) (dict "name" . "items" (dict ".dockerconfigjson" "config.json")) }}{{ end -}}
{{- with $remote.caSecret }}{{ $_ := set $secrets (printf "remote-ca-%s" $name) (dict "name" . "items" (dict "ca.crt" "ca.crt")) }}{{ end -}}
{{- end -}}
{{- toJson $secrets -}}
{{- end }}

{{/* A name that the certificate for clients has. */}}
{{- define "trow.certificateName" -}}
{{ first (concat .Values.hostnames (list "localhost")) | splitList ":" | first }}
{{- end }}
