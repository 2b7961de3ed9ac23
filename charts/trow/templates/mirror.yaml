{{- if .Values.mirror.enabled }}
{{- if and .Values.tls.existingSecret (not .Values.mirror.url) }}
{{- fail "mirror.url: required when tls.existingSecret is set, because the certificate does not cover the node IP addresses. Use a URL that it covers" }}
{{- end }}
{{- if and .Values.mirror.existingSecret (ne .Values.mirror.runtime "containerd") }}
{{- fail "mirror.existingSecret: supported only with containerd. For CRI-O, set global_auth_file in crio.conf" }}
{{- end }}
{{- with .Values.mirror.strict }}
  {{- if ne $.Values.mirror.runtime "containerd" }}
    {{- fail "mirror.strict: supported only with containerd" }}
  {{- end }}
  {{- $parts := splitList "/" $.Values.image.repository }}
  {{- $own := ternary (first $parts) "docker.io" (and (gt (len $parts) 1) (regexMatch "[.:]|^localhost$" (first $parts))) }}
  {{- $own = include "trow.registries" (list $own) }}
  {{- $strict := include "trow.registries" . | splitList "," }}
  {{- $mirrored := include "trow.registries" $.Values.mirror.upstreams | splitList "," }}
  {{- if or (has $own $strict) (and (has "_default" $strict) (not (has $own $mirrored))) }}
    {{- fail (printf "mirror.strict: must not cover %s, because Trow's own image comes from there and could not be pulled while Trow is down. Remove it (with _default, list it in mirror.upstreams), or set image.repository to a copy in another registry" $own) }}
  {{- end }}
{{- end }}
{{- $name := printf "%s-mirror" (include "trow.name" .) }}
{{- $namespace := default .Release.Namespace .Values.mirror.namespace }}
{{- $missing := (include "trow.missingDefaults" . | fromYaml).mirror | default dict }}
{{- $path := .Values.mirror.path }}
{{- if and (eq .Values.mirror.runtime "crio") (eq $path "/etc/containerd/certs.d") }}{{ $path = "/etc/containers" }}{{ end }}
{{- $login := include "trow.mirrorSecret" . }}
{{- if $login }}
# Trow generates the hosts' credential in this Secret. To rotate it, remove the key `password`.
apiVersion: v1
kind: Secret
metadata:
  name: {{ base $login }}
  namespace: {{ $namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ base $login }}
  namespace: {{ $namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ base $login }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ base $login }}
  namespace: {{ $namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ base $login }}
subjects:
  - kind: ServiceAccount
    name: {{ include "trow.serviceAccount" . }}
    namespace: {{ .Release.Namespace }}
---
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
---
# A terminating Pod removes its files from the host only if the DaemonSet or its namespace is being deleted.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [{{ $name }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [{{ quote $namespace }}]
    verbs: [get]
  {{- with $login }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ base . }}]
    verbs: [list, watch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ $namespace }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "trow.mirrorSelector" . | nindent 6 }}
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 100%
  template:
    metadata:
      {{- include "trow.podMetadata" (dict "root" . "component" "mirror" "values" .Values.mirror) | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      {{- with dig "tolerations" $missing.tolerations .Values.mirror }}
      tolerations:
        {{- include "trow.stringValues" . | nindent 8 }}
      {{- end }}
      nodeSelector:
        {{- include "trow.stringMap" (list (dict "kubernetes.io/os" "linux") .Values.mirror.nodeSelector) | nindent 8 }}
      {{- with .Values.mirror.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.mirror.priorityClassName | default .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with include "trow.pullSecrets" . }}
      {{- . | nindent 6 }}
      {{- end }}
      {{- /* Kubernetes does not relabel hostPath volumes, so SELinux denies writes by the default container type. */}}
      {{- $selinux := ternary (dict "seLinuxOptions" (dict "type" "spc_t")) dict (not (empty (include "trow.openshift" .))) }}
      {{- include "trow.renderSecurityContext" (dict "root" . "layers" (list $missing.podSecurityContext $selinux .Values.mirror.podSecurityContext)) | nindent 6 }}
      containers:
        - name: node-config
          image: {{ include "trow.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - node-config
            - {{ .Values.mirror.runtime }}
            - --follow
            - --daemonset={{ $namespace }}/{{ $name }}
            - --mirror={{ default (printf "http://$(MACHINE):%v" .Values.mirror.nodePort) .Values.mirror.url }}
            {{- range .Values.hostnames }}
            - --own={{ . }}
            {{- end }}
            {{- range .Values.mirror.upstreams }}
            - --upstream={{ . }}
            {{- end }}
            {{- range .Values.mirror.strict }}
            - --strict={{ . }}
            {{- end }}
            {{- if .Values.mirror.existingSecret }}
            - --user=$(USERNAME)
            - --password-file=/user/password
            {{- end }}
            {{- if .Values.mirror.caSecret }}
            - --ca=/ca/ca.crt
            {{- end }}
            - --write=/machine
            {{- if eq .Values.mirror.runtime "containerd" }}
            - --containerd-config=/containerd/config.toml
            {{- end }}
          env:
            - name: TROW_HOST_DIR
              value: {{ $path | quote }}
            - name: MACHINE
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            {{- with $login }}
            - name: MIRROR_SECRET
              value: {{ quote . }}
            {{- end }}
            {{- with .Values.mirror.existingSecret }}
            - name: USERNAME
              valueFrom:
                secretKeyRef: { name: {{ . }}, key: username }
            {{- end }}
          {{- include "trow.renderSecurityContext" (dict "root" . "layers" (list $missing.securityContext .Values.mirror.securityContext)) | nindent 10 }}
          {{- with dig "resources" $missing.resources .Values.mirror }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: machine
              mountPath: /machine
            {{- if .Values.mirror.existingSecret }}
            - { name: user, mountPath: /user, readOnly: true }
            {{- end }}
            {{- if .Values.mirror.caSecret }}
            - { name: ca, mountPath: /ca, readOnly: true }
            {{- end }}
            {{- if eq .Values.mirror.runtime "containerd" }}
            - name: containerd
              mountPath: /containerd
              readOnly: true
            {{- end }}
      volumes:
        - name: machine
          hostPath:
            path: {{ $path }}
            type: DirectoryOrCreate
        {{- with .Values.mirror.existingSecret }}
        - name: user
          secret: { secretName: {{ . }}, items: [{ key: password, path: password }] }
        {{- end }}
        {{- with .Values.mirror.caSecret }}
        - name: ca
          secret: { secretName: {{ . }}, items: [{ key: ca.crt, path: ca.crt }] }
        {{- end }}
        {{- if eq .Values.mirror.runtime "containerd" }}
        # Used only to warn about config_path in containerd's config.toml.
        - name: containerd
          hostPath:
            path: {{ dir $path }}
        {{- end }}
{{- end }}
