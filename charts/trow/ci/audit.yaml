# Audit log and event sinks, without workload identity. loginLife tests the alias of sessionTTL.
auth: { loginLife: 1h, catalogChallenge: true }
access: { audience: "", roles: false }
audit: { pulls: false, addresses: false, keep: 30d, maxSize: 200MiB, stdout: true }
events:
  flux: { url: "http://webhook-receiver.flux-system/hook/0123", existingSecret: flux-token, types: [image.pushed], repos: ["team-a/**"], tags: ["*"] }
  argo: { url: "https://updater.example.com/webhook?type=cloudevents", existingSecret: argo-token, sendSecret: true, caSecret: argo-ca }
  scanner:
    url: https://scanner.example.com/events
    tokenSecret: scanner-token
    origin: trow.example.com
    mediaTypes: ["application/vnd.oci.image.*"]
    artifactTypes: ["", application/vnd.oci.image.config.v1+json]
    attachments: false
crds: { install: false }
