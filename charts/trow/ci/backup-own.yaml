# Backups by HTTPS to a claim of one's own, with keys of one's own and without the Kubernetes API.
backup: { enabled: true, schedule: "@hourly", verify: true, existingClaim: nfs }
tls: { existingSecret: trow-tls }
kubernetes: { enabled: false }
cluster: { existingSecret: trow-own }
networkPolicy: { enabled: true }
image: { pullSecrets: [pull] }
nodeSelector: { disk: ssd }
tolerations: [{ key: storage, operator: Exists }]
crds: { install: false }
