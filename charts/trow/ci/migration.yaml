# A migration from a Harbor in the same Kubernetes cluster, whose host name moves to Trow.
remotes:
  old:
    endpoint: https://registry.example.com
    connectTo: harbor.harbor.svc:443
    allowPrivate: true
    existingSecret: harbor-robot
    caSecret: harbor-ca
config: |
  [remote.old]
  timeout = "2m"
crds: { install: false }
