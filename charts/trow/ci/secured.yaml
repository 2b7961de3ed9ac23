# HTTPS, users, upstream credentials, custom certificates and related settings.
image: { digest: "sha256:0f53b1f2bcc5a0a51b2b9a21b7f4b0a5ad8e0e0b2a8c5e4c52ea1d1c3d6f9d10", pullSecrets: [pull] }
hostnames: [registry.example.com, "registry.example.com:8443"]
auth:
  existingSecret: trow-users
  anonymousPull: false
  sessionTTL: 8h
  sso: { existingSecret: trow-sso, recheckInterval: 5m, grace: 24h, maxLoginAge: 30d, maxTokenTTL: 90d }
tls: { existingSecret: trow-tls }
upstreams: { existingSecret: trow-upstreams }
webhook: { exemptNamespaces: [kube-system, cni], mutate: true, tls: { existingSecret: trow-webhook-tls } }
networkPolicy: { enabled: true }
crds: { install: false }
config: |
  [server]
  trusted_proxies = ["10.0.0.0/8"]
  [cache]
  high = "85%"
  [uploads]
  max_sessions = 500
  [upstream]
  freshness = "1m"
  [upstream."docker.io"]
  rate = "10"
  [prefixes]
  hub = "docker.io"
