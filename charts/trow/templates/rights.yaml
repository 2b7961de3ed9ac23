{{- $name := include "trow.name" . }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "trow.serviceAccount" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" . "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
{{- end }}
{{- if .Values.kubernetes.enabled }}
---
# With resourceNames, `list` and `watch` require a field selector for that name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
rules:
  # Distinguishes a restart from a scale-down.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name }}]
    verbs: [get]
  # The cluster's keys. RBAC cannot restrict `create` by name.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $name }}-cluster]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  # Blocks evictions while blobs are under-replicated.
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    resourceNames: [{{ $name }}]
    verbs: [get, patch]
  # Tells a Pod that is cut off from its peers that they have a quorum. OpenShift requires `delete` to set its owner.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ $name }}-quorum]
    verbs: [get, patch, delete]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  # The image policy and its status.
  - apiGroups: [trow.io]
    resources: [imagepolicies]
    resourceNames: [{{ $name }}]
    verbs: [get, list, watch]
  - apiGroups: [trow.io]
    resources: [imagepolicies/status]
    resourceNames: [{{ $name }}]
    verbs: [patch]
  # The declared policies and robot accounts.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-policies]
    verbs: [get, list, watch]
  {{- $secrets := list }}
  {{- range .Values.robots }}{{ $secrets = append $secrets .existingSecret }}{{ end }}
  {{- /* An empty resourceNames would grant access to every Secret. */}}
  {{- with $secrets }}
  # The secrets of the declared robot accounts.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: {{ uniq . | sortAlpha | toJson }}
    verbs: [get]
  {{- end }}
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "trow.serviceAccount" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- if include "trow.writesWebhook" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "trow.wideName" . }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations, mutatingwebhookconfigurations]
    resourceNames: [{{ include "trow.wideName" . }}]
    verbs: [get, patch]
  # Needed for namespace selectors in the policy, and to detect the deletion of Trow's namespace.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "trow.wideName" . }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "trow.wideName" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "trow.serviceAccount" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- if and .Values.kubernetes.enabled (.Values.retention).running }}
---
# Lets Trow find the images in use and protect them from deletion.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "trow.wideName" . }}.running
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  # The platforms for which `trow cache check` requires each image.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  - apiGroups: [apps]
    resources: [replicasets, controllerrevisions]
    verbs: [list, watch]
  - apiGroups: [batch]
    resources: [jobs, cronjobs]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "trow.wideName" . }}.running
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "trow.wideName" . }}.running
subjects:
  - kind: ServiceAccount
    name: {{ include "trow.serviceAccount" . }}
    namespace: {{ .Release.Namespace }}
{{- end }}
