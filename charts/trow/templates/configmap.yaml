apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "trow.name" . }}
  namespace: {{ .Release.Namespace }}
  {{- include "trow.metadata" (dict "root" .) | nindent 2 }}
data:
  # Read only by Pods of earlier charts that restart during the upgrade. Other Pods use their trow.io/settings annotation.
  trow.toml: |
    {{- regexReplaceAll "(?m) +$" (include "trow.settings" (dict "root" .) | trim | nindent 4) "" }}
  # An empty user list. Pushing requires the admin token or a permission in the access policy.
  htpasswd: ""
  {{- if and (include "trow.audience" .) (include "trow.hostnames" . | fromJsonArray) }}
  # Kubelet configuration. It matches only Trow's hostnames, so that no other registry receives Pod tokens.
  credential-provider.yaml: |
    apiVersion: kubelet.config.k8s.io/v1
    kind: CredentialProviderConfig
    providers:
      - name: trow
        apiVersion: credentialprovider.kubelet.k8s.io/v1
        args: [credential-provider]
        matchImages: {{ include "trow.hostnames" . }}
        defaultCacheDuration: 0s
        tokenAttributes:
          serviceAccountTokenAudience: {{ include "trow.audience" . | quote }}
          cacheType: Token
          requireServiceAccount: true
  {{- end }}
  # Always present: during an upgrade that disables the webhook, old Pods need this file to restart and to unregister.
  webhooks.yaml: |
    {{- ternary (include "trow.webhooks" .) "validating: []" (not (not .Values.webhook.enabled)) | nindent 4 }}
