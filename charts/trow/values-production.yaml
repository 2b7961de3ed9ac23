# A production registry for two teams at https://registry.example.com. Only public upstream images need no login.
# Copy this file, replace every example.com name, and keep the copy in Git. It contains no secrets.
#
# It needs a LoadBalancer implementation, an OIDC provider, an S3 bucket and the Prometheus Operator's CRDs.
# The namespace must allow the mirror's root containers and hostPath volumes.
#
# Create these Secrets first, with kubectl or a secrets operator:
#
#   Secret                Keys                                      Content
#   trow-tls              tls.crt, tls.key                          Certificate for registry.example.com and, for `helm test`, trow.trow.svc
#   trow-sso              client-secret                             OAuth client secret of the single sign-on provider
#   trow-robot-team-a-ci  password                                  Output of `trow robot generate-secret`
#   trow-robot-nodes      username, password                        `robot+nodes`, and another generated secret
#   trow-backup-s3        AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY  Credentials for the backup bucket
#
#   kubectl create namespace trow
#   kubectl -n trow create secret tls trow-tls --cert=tls.crt --key=tls.key
#   kubectl -n trow create secret generic trow-sso --from-file=client-secret=client.secret
#   kubectl -n trow create secret generic trow-robot-team-a-ci --from-literal=password="$(trow robot generate-secret)"
#   kubectl -n trow create secret generic trow-robot-nodes --type=kubernetes.io/basic-auth \
#       --from-literal=username=robot+nodes --from-literal=password="$(trow robot generate-secret)"
#   kubectl -n trow create secret generic trow-backup-s3 --from-env-file=s3.env
#
# Then install the chart:
#
#   helm install trow charts/trow -n trow -f values-production.yaml

# Your own build of Trow. Store it in another registry, because Trow needs it to start.
image:
  repository: images.example.com/platform/trow

replicas: 3
# On Kubernetes 1.35 or later, spread the Pods and blob replicas over availability zones. Set this when you install.
# zone: topology

# With three nodes, each stores every image. Allow for the quotas below, the pull-through cache and deleted images.
persistence:
  size: 200Gi

# Trow terminates TLS behind a TCP load balancer. Point the DNS name at the Service.
hostnames: [registry.example.com]
tls:
  existingSecret: trow-tls
service:
  type: LoadBalancer
  port: 443
  # Replace this with the networks of your clients and Kubernetes nodes.
  loadBalancerSourceRanges: [10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16]
  # Preserves the clients' addresses for the audit log and the login limits.
  externalTrafficPolicy: Local
networkPolicy:
  enabled: true

# People log in with single sign-on. Keep the admin token, in the Secret trow-cluster, for emergencies.
auth:
  sso:
    existingSecret: trow-sso

# Changes to `policies` and `robots` take effect without a restart. The CLI and the console cannot change these objects.
policies:
  access:
    version: 1
    issuers:
      # Register https://registry.example.com/ui/callback as the redirect URI, and add a `groups` claim to the ID token.
      corp:
        url: https://sso.example.com/realms/corp
        audience: trow # The OAuth client ID.
        login:
          console: https://registry.example.com/ui/
    groups:
      platform: [{ issuer: corp, claims: { groups: /platform } }]
      team-a: [{ issuer: corp, claims: { groups: /team-a } }]
      team-b: [{ issuer: corp, claims: { groups: /team-b } }]
    rules:
      - { who: ["group:platform"], cluster: [admin] }
      # `manage` lets a team push, delete and create its own scoped robot accounts.
      - { who: ["group:team-a"], can: [manage], repos: [team-a/**] }
      - { who: ["group:team-b"], can: [manage], repos: [team-b/**] }
      - { who: [robot+team-a-ci], can: [push], repos: [team-a/**] }
      # Docker cannot log in to a mirror, so the networks above get public upstream images without a login.
      - { who: [anyone], can: [pull], repos: [f/**] }
      # If you add upstream credentials, this includes the private images that they unlock.
      - { who: ["group:team-a", "group:team-b", robot+team-a-ci], can: [pull], repos: [f/**] }
      # All Pods share the Kubernetes nodes' account, so a Pod in any namespace can run either team's images.
      # To separate them, see docs/kubernetes/workload-identity.md.
      - { who: [robot+nodes], can: [pull], repos: [f/**, team-a/**, team-b/**] }
    # Release tags cannot be overwritten or deleted.
    immutable:
      - { repos: [team-a/**, team-b/**], tags: [v*] }

  # `warn` admits every Pod, and reports violations. Review them with `trow audit --type admission.denied`.
  # Complete the rules and `webhook.exemptNamespaces` before you change the mode to `enforce`.
  image:
    version: 1
    mode: warn
    default: deny
    forbidTags: [latest]
    allow:
      - image: registry.example.com/**
      - image: registry.k8s.io/**
      - image: docker.io/library/*
    # Trow warns that a tag can move to a vulnerable image after admission. `requireDigest: true` prevents that.
    vulnerabilities: { severity: critical, grace: 14d, unscanned: warn }

  # `plan` only reports. Change the mode to `delete` when `trow retention plan` lists only images that you want to delete.
  retention:
    version: 1
    mode: plan
    delete:
      - { repos: [team-a/**, team-b/**], tags: [pr-*], unless: { pushed: 14d } }
      - { repos: [team-a/**, team-b/**], untagged: true, unless: { pushed: 7d } }
    keep:
      - { tags: [v*] }
    # Quotas apply in both modes.
    limits:
      - { repos: [team-a/**], size: 50GiB }
      - { repos: [team-b/**], size: 50GiB }

# To rotate an account's secret, change its Secret. The previous secret works for another 24 hours.
robots:
  # CI logs in as robot+team-a-ci. The alert TrowRobotExpires fires 14 days before this date.
  - name: team-a-ci
    expires: "2028-01-01"
    existingSecret: trow-robot-team-a-ci
  # The Kubernetes nodes' account. It does not expire, because Pods could then no longer pull their images.
  # After you change its Secret, run `kubectl -n trow rollout restart daemonset/trow-mirror`.
  - name: nodes
    expires: never
    existingSecret: trow-robot-nodes

# Add the namespaces of your CNI, DNS, storage driver and load balancer, because Trow needs their Pods to start.
webhook:
  exemptNamespaces: [kube-system]

# containerd pulls pushed and upstream images through Trow, as robot+nodes.
# Check the prerequisites in docs/guides/registry-mirror.md, and firewall the NodePort 30500.
mirror:
  enabled: true
  url: https://registry.example.com
  existingSecret: trow-robot-nodes
  # For a certificate from a private CA, add a Secret with the key ca.crt.
  # caSecret: trow-ca

# The worker needs no rule in the access policy. It gets Trivy's databases from ghcr.io, through Trow.
scan:
  enabled: true
  # Pin Trivy's image, because the worker can pull every image.
  # trivy: { image: { digest: "sha256:…" } }

# Nightly backups. Run the first one yourself, because TrowBackupOverdue cannot fire before it.
backup:
  enabled: true
  url: s3://backups/trow
  existingSecret: trow-backup-s3
  env:
    AWS_REGION: eu-west-1
    AWS_ENDPOINT_URL: https://s3.example.com # Omit this for Amazon S3.

metrics:
  serviceMonitor: true
  rules: true
  dashboard: true
  # Add the labels that your Prometheus selects.
  # labels: { release: kube-prometheus-stack }
