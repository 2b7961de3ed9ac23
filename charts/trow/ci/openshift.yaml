# OpenShift, which assigns the user and group IDs, with the mirror on the worker nodes.
openshift: true
backup: { enabled: true }
mirror:
  enabled: true
  runtime: crio
  namespace: trow-machines
  nodeSelector: { node-role.kubernetes.io/worker: "" }
  tolerations: []
  priorityClassName: system-node-critical
  resources: { limits: { memory: 128Mi } }
crds: { install: false }
