{{- $name := include "trow.wideName" . }}
{{- if and .Values.kubernetes.enabled (.Values.access).roles }}
# Trow derives access rules from RBAC. It reads these objects only if the access policy trusts service account tokens.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}.roles
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
rules:
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, clusterroles, rolebindings, clusterrolebindings]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}.roles
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}.roles
subjects:
  - kind: ServiceAccount
    name: {{ include "trow.serviceAccount" . }}
    namespace: {{ .Release.Namespace }}
{{- range $verb := list "pull" "push" }}
---
# Not bound by default, and not aggregated to `edit` or `admin`, which many service accounts have.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}.{{ $verb }}
  {{- include "trow.metadata" (dict "root" $) | nindent 2 }}
rules:
  - apiGroups: [trow.io]
    resources: [repositories]
    verbs: [{{ $verb }}]
{{- end }}
{{- end }}
{{- with include "trow.audience" . }}
---
# Lets kubelets request service account tokens with this audience for their Pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}.audience
  {{- include "trow.metadata" (dict "root" $) | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [{{ quote . }}]
    verbs: [request-serviceaccounts-token-audience]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}.audience
  {{- include "trow.metadata" (dict "root" $) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}.audience
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: system:nodes
{{- end }}
