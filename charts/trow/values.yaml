# Default values. The tables in README.md and the manual are generated from these comments.

enabled: true                # For `condition: trow.enabled` in a parent chart's dependencies. It has no other effect.
global: {}                   # Values shared by a parent chart. Trow reads `imagePullSecrets` and `compatibility.openshift.adaptSecurityContext`.

replicas: 3                  # Number of Trow nodes. Use 1 for a trial, and 3 or more for high availability.

image:
  repository: docker.io/library/trow # Repository of Trow's own image. The default is the full name of a local build named `trow`, and is not published. It must be reachable while Trow is down.
  tag: ""                    # Image tag. Defaults to the chart's `appVersion`. In a values file, quote tags such as `"1.0"` and `"007"`.
  digest: ""                 # Image digest (`sha256:…`). Overrides the tag.
  pullPolicy: IfNotPresent   # Image pull policy: `IfNotPresent`, `Always` or `Never`.
  pullSecrets: []            # Names of the imagePullSecrets for Trow's own image and Trivy's.

hostnames: [trow.internal]   # Registry hostnames of pushed images, as in `trow.internal/app:1`. With the mirror enabled, they need no DNS record.

config: ""                   # Additional `trow.toml` settings, such as upstreams, prefixes and limits. They override the chart's settings.

configCheck:
  enabled: true              # Validate the new configuration with the new image before each upgrade.
  deadlineSeconds: 120       # Time limit of the configuration check, including scheduling and the image pull.

console:
  enabled: true              # Serve the web console at `/ui/`.

auth:
  existingSecret: ""         # Secret with user accounts in the key `htpasswd`. Without it, `admin` is the only user.
  anonymousPull: true        # Allow anonymous pulls of public upstream images, and of whatever the access policy grants to `anyone`.
  catalogChallenge: false    # Ask clients to log in before they list repositories. oras and regctl need this to list private repositories.
  sessionTTL: ""             # Lifetime of a console session or a login with an OIDC token. Defaults to `12h`.
  sso:
    existingSecret: ""       # Secret with the OAuth client secret of the single sign-on provider in the key `client-secret`.
    recheckInterval: ""      # How often the provider is asked about each user. Defaults to `15m`.
    grace: ""                # How long sessions and tokens keep working while the provider is unreachable. Defaults to `72h`.
    maxLoginAge: ""          # Longest time since a person's last login for which their sessions and tokens work. Defaults to `30d`.
    maxTokenTTL: ""          # Maximum lifetime of personal access tokens and of scoped robot accounts' secrets. Defaults to `365d`.

access:
  audience: trow             # Audience of the service account tokens that kubelets may request, and of the scan worker's token. Must match the access policy. If empty, kubelets do not get this permission, and the worker uses `trow`.
  roles: true                # Let Kubernetes RBAC grant access to repositories. If `false`, Trow cannot read Roles or bindings.

policies:
  access: null               # Access policy, as a mapping or a string. A declared policy is read-only in the CLI and the console. Removing it from the values leaves it in force.
  image: null                # Image policy, as a mapping or a string. An ImagePolicy object takes precedence.
  retention: null            # Retention policy with the quotas, as a mapping or a string.
  replication: null          # Replication policy, as a mapping or a string. Use a string if the order of the rules matters, because Helm sorts a mapping by name.
  holdReplication: false     # Do not apply the declared replication policy yet. Set it while you restore a backup into a new installation.
  trustRoots: []             # Trust roots to import. Each has a `name`, and the text of its `trusted_root.json` in `json`.
  pins: []                   # Upstream images to pin in the cache, such as `docker.io/library/nginx:1.29`.
  confirm:
    lockout: ""              # Digest (`sha256:…`) of an access policy that removes the last administrator, to confirm it. The error in the status has the value.
    adopt: []                # Existing objects that the chart may take over, such as `robot/ci`, `trust-root/corp` or `policy/access`.
    revive: []               # Pruned robot accounts that get their secret back, as the warning in the status names them.

robots: []                   # Robot accounts. Each has a `name`, `expires` (a date or `never`) and an `existingSecret` with the output of `trow robot generate-secret`, and optionally `secretKey` (default `password`), `groups` and `overlap` (default `24h`). Removing an entry deletes the account.

audit:
  pulls: true                # Record pulls in the audit log.
  addresses: true            # Record client IP addresses in the audit log.
  keep: ""                   # Retention period of audit records. Defaults to `90d`.
  maxSize: ""                # Maximum size of the audit log on each Trow node. Defaults to `1GiB`.
  stdout: false              # Also write audit records to the Pod log, for log collectors.

events: {}                   # Event sinks (webhook notifications) by name. Each has a `url`, and optionally `types`, `repos`, `tags`, `mediaTypes`, `artifactTypes`, `attachments`, `existingSecret`, `sendSecret`, `tokenSecret`, `origin`, `caSecret` and `useProxy`.

tls:
  existingSecret: ""         # Secret of type `kubernetes.io/tls`. Enables HTTPS for clients.

remotes: {}                  # Registries that replication rules copy from or to, by name. Each has an `endpoint`, and optionally `connectTo`, `allowPrivate`, `insecure`, `realms`, `bandwidth`, `existingSecret` (type `kubernetes.io/dockerconfigjson`) and `caSecret` (key `ca.crt`).

upstreams:
  existingSecret: ""         # Secret of type `kubernetes.io/dockerconfigjson` with credentials for upstream registries.

cluster:
  existingSecret: ""         # Secret with the files from `trow cluster init`. By default, Trow generates it.

persistence:
  size: 20Gi                 # Size of each Trow node's volume. To change it later, follow "Expand volumes" in the manual.
  storageClass: ""           # StorageClass of the data volumes. If empty, the default StorageClass is used.
  accessModes: [ReadWriteOnce] # Access modes of the data volumes.
  labels: {}                 # Labels for the data volume claims. Immutable after the installation.
  annotations: {}            # Annotations for the data volume claims. Immutable after the installation.

service:
  type: ClusterIP            # Type of the client Service: `ClusterIP`, `LoadBalancer` or `NodePort`.
  port: 5000                 # Port of the client Service.
  nodePort: ""               # Node port for the types `NodePort` and `LoadBalancer`. If empty, Kubernetes allocates one.
  externalTrafficPolicy: ""  # `Cluster` or `Local`, for the types `NodePort` and `LoadBalancer`. `Local` preserves client IP addresses.
  loadBalancerSourceRanges: [] # CIDR ranges that may connect, for the type `LoadBalancer`.
  loadBalancerClass: ""      # Load balancer implementation, for the type `LoadBalancer`.
  loadBalancerIP: ""         # Requested IP address, for the type `LoadBalancer`.
  ipFamilyPolicy: ""         # IP family policy of all Services: `SingleStack`, `PreferDualStack` or `RequireDualStack`. With dual stack, Trow also listens on IPv6.
  ipFamilies: []             # IP families of all Services. If they include `IPv6`, Trow also listens on IPv6.
  labels: {}                 # Labels for the client Service.
  annotations: {}            # Annotations for the client Service.
  trafficDistribution: PreferSameZone # Routing preference: `PreferSameZone`, `PreferSameNode` (Kubernetes 1.34 or later), or empty for none.

ingress:
  enabled: false             # Create an Ingress.
  className: ""              # IngressClass. If empty, the default IngressClass is used.
  host: ""                   # Hostname of the Ingress.
  extraHosts: []             # Further hostnames of the Ingress, such as those of two sites.
  tlsSecret: ""              # Secret with the TLS certificate for those hostnames.
  annotations: {}            # Annotations for the Ingress. Use them to raise body size limits and timeouts for pushes.

httpRoute:
  enabled: false             # Create a Gateway API HTTPRoute.
  parentRefs: []             # Gateways that the HTTPRoute attaches to.
  hostnames: []              # Hostnames of the HTTPRoute.

webhook:
  enabled: true              # Enable the admission webhook. It is inactive until you set or declare an image policy.
  managed: true              # Let Trow update its webhook configurations. If `false`, you register the webhook manually.
  exemptNamespaces: [kube-system] # Namespaces exempt from admission control. Add your CNI, DNS and storage namespaces. Trow's namespace is always exempt.
  failurePolicy: Fail        # Behaviour while the webhook is unreachable: `Fail` rejects Pods, and `Ignore` admits them unchecked.
  timeoutSeconds: 10         # Timeout of a webhook call.
  mutate: false              # Apply the image policy's `mutate` section. Images whose content the policy checks are pinned regardless.
  tls:
    existingSecret: ""       # Secret with the webhook's `tls.crt`, `tls.key` and `ca.crt`, for example from cert-manager.

mirror:
  enabled: false             # Run a DaemonSet that configures each Kubernetes node to pull pushed and upstream images from Trow.
  nodePort: 30500            # NodePort through which the container runtimes reach Trow.
  url: ""                    # URL to use instead of the NodePort, such as a load balancer. Required if Trow serves HTTPS.
  upstreams: [docker.io, quay.io, ghcr.io, registry.k8s.io, gcr.io, mcr.microsoft.com, public.ecr.aws] # Upstream registries to pull through Trow.
  strict: []                 # Upstream registries that containerd pulls only through Trow, without falling back to them. Must not include the registry of Trow's own image.
  runtime: containerd        # Container runtime: `containerd` or `crio`.
  path: /etc/containerd/certs.d # Host directory for the runtime's registry configuration. On k3s, use `/var/lib/rancher/k3s/agent/etc/containerd/certs.d`. With `crio`, the default is `/etc/containers`.
  namespace: ""              # Existing namespace for the DaemonSet, if Trow's namespace forbids `hostPath` volumes.
  existingSecret: ""         # Secret of type `kubernetes.io/basic-auth` with the credentials that containerd uses for Trow. Without it, Trow generates one for `system:mirror`.
  caSecret: ""               # Secret with `ca.crt`, if the Kubernetes nodes do not trust the certificate of `mirror.url`.
  trafficDistribution: auto  # Routing preference of the mirror's Service. `auto` is `PreferSameNode` on Kubernetes 1.34 or later. On earlier versions, or if `service.trafficDistribution` is empty, it follows that value.
  nodeSelector: {}           # Node selector for the mirror Pods, in addition to `kubernetes.io/os: linux`.
  tolerations: [{ operator: Exists }] # Tolerations for the mirror Pods. The default tolerates every taint.
  affinity: {}               # Affinity rules for the mirror Pods.
  priorityClassName: ""      # PriorityClass of the mirror Pods. Defaults to `priorityClassName`.
  resources: { requests: { cpu: 5m, memory: 16Mi }, limits: { memory: 64Mi } } # Resource requests and limits of each mirror Pod.
  podLabels: {}              # Labels for the mirror Pods. They override `podLabels`.
  podAnnotations: {}         # Annotations for the mirror Pods. They override `podAnnotations`.
  podSecurityContext: { runAsUser: 0, runAsGroup: 0, seccompProfile: { type: RuntimeDefault } } # Security context of the mirror Pods, which write to a directory that root owns. On SELinux hosts, add `seLinuxOptions: { type: spc_t }`, which is the default on OpenShift.
  securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } } # Security context of the mirror container.

gc:
  grace: ""                  # How long deleted images can be restored and unused blobs are kept. Defaults to `24h`.
  interval: ""               # Interval between garbage collection runs, or `0s` to disable them. Defaults to `1h`.

scrub:
  interval: ""               # Period in which each Trow node verifies all of its data. Defaults to `30d`.
  rate: ""                   # Maximum read rate of the scrub. Defaults to `20MiB/s`.

retention:
  running: true              # Protect images in use from deletion. If `false`, Trow cannot read Pods or Pod templates.

cache:
  warmRunning: false         # Keep fetching the upstream images in use that are missing from the cache. Requires `retention.running`.
  checkIgnore: []            # Patterns of upstream repositories that `trow cache check` and warming skip, such as `registry.example.com/**`.

scan:
  enabled: false             # Scan images for vulnerabilities, and run the scan worker. The worker needs a rule in the access policy only if `kubernetes.enabled` is `false`.
  repos: []                  # Patterns of the repositories to scan. Defaults to all, including cached images.
  platforms: []              # Platforms to scan in multi-platform images, such as `linux/amd64`. Defaults to the platform of the Trow nodes.
  database: ""               # Trivy's vulnerability database, as an image in Trow. Defaults to `f/ghcr.io/aquasecurity/trivy-db:2`.
  javaDatabase: ""           # Trivy's Java index, as an image in Trow. Defaults to `f/ghcr.io/aquasecurity/trivy-java-db:1`.
  trivy:
    image:
      repository: ghcr.io/aquasecurity/trivy # Repository of Trivy's image. It must contain `cp` and a static `/usr/local/bin/trivy`.
      tag: "0.76.1"          # Tag of Trivy's image.
      digest: ""             # Digest of Trivy's image (`sha256:…`). Overrides the tag. Set it in production, because the worker can pull every image.
      pullPolicy: IfNotPresent # Pull policy of Trivy's image: `IfNotPresent`, `Always` or `Never`.
  resources: { requests: { cpu: 1, memory: 2Gi }, limits: { memory: 2Gi } } # Resource requests and limits of the scan worker. Unless they specify `ephemeral-storage`, 10Gi of it is requested.
  tempSize: 30Gi             # Size limit of the worker's `emptyDir` volume for databases and layers. To reserve all of it, request as much `ephemeral-storage`.
  nodeSelector: {}           # Node selector for the scan worker. Defaults to `nodeSelector`.
  tolerations: []            # Tolerations for the scan worker. Defaults to `tolerations`.
  affinity: {}               # Affinity rules for the scan worker. Defaults to the node affinity in `affinity`.
  priorityClassName: ""      # PriorityClass of the scan worker. It does not inherit `priorityClassName`.
  podLabels: {}              # Labels for the scan worker's Pod. They override `podLabels`.
  podAnnotations: {}         # Annotations for the scan worker's Pod. They override `podAnnotations`.

backup:
  enabled: false             # Create a CronJob for backups, and a suspended CronJob for restores.
  url: ""                    # `s3://BUCKET/PREFIX` to back up to. If empty, backups are written to a volume.
  env: {}                    # Variables for S3, such as `AWS_REGION` and `AWS_ENDPOINT_URL`.
  existingSecret: ""         # Secret whose keys become variables, such as `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
  serviceAccount: ""         # Existing ServiceAccount of the backup and restore Pods, for IRSA or EKS Pod Identity.
  instanceRole: false        # Get S3 credentials from the EC2 instance metadata service.
  caSecret: ""               # Secret whose `ca.crt` verifies the S3 endpoint, in addition to the public CAs.
  schedule: "17 2 * * *"     # Backup schedule in cron format.
  timeZone: ""               # Time zone of the schedule, such as `Europe/Berlin`. Defaults to the controller manager's time zone.
  keep: 7                    # Number of backups to keep. Backups share their layers.
  verify: false              # Verify all files of earlier backups during each backup, instead of a thirtieth of them.
  pruneOtherClusters: false  # Also apply `keep` to the backups of other clusters, such as the one that this cluster was restored from.
  deadlineSeconds: 72000     # Time limit of a backup, so that a stuck Job does not block later ones.
  size: 50Gi                 # Size of the backup volume. Allow for all images, plus the deleted ones in older backups.
  storageClass: ""           # StorageClass of the backup volume, if not the default. Choose storage that is independent of the data volumes.
  existingClaim: ""          # Existing PersistentVolumeClaim to use for backups.
  resources: { requests: { cpu: 100m, memory: 128Mi }, limits: { memory: 1Gi } } # Resource requests and limits of the backup and restore Pods.
  podLabels: {}              # Labels for the backup and restore Pods. They override `podLabels`.
  podAnnotations: {}         # Annotations for the backup and restore Pods. They override `podAnnotations`.
  restore:
    cluster: ""              # ID of the cluster whose newest backup the restore Job uses. Required if several clusters have written to the destination.
    backup: ""               # Name or number of the backup that the restore Job uses, instead of the newest.
    olderPolicies: false     # Restore that backup's policies and accounts, although a newer backup has other policies or is corrupt.
    existing: ""             # `keep` or `replace`: what the restore Job does with policies and accounts of this cluster that are not declared. If empty, it lists them and fails.

kubernetes:
  enabled: true              # Let Trow use the Kubernetes API. If `false`, you must provide the cluster Secret (`existingSecret` under `cluster`), and cannot use `policies` or `robots`.
  expect: 3                  # Number of Trow nodes needed to bootstrap a cluster without the Kubernetes API.

zone: machine                # Failure domain for blob replicas and Pod spreading: `machine` (Kubernetes node) or `topology` (availability zone, Kubernetes 1.35 or later).

resources: { requests: { cpu: 100m, memory: 256Mi }, limits: { memory: 1Gi } } # Resource requests and limits of each Trow Pod.

metrics:
  serviceMonitor: false      # Create a ServiceMonitor for the Prometheus Operator.
  rules: false               # Create a PrometheusRule with the alerts.
  runbookUrl: ""             # URL at which you publish the manual's "Alert runbooks" page. If set, each alert has a `runbook_url` annotation.
  dashboard: false           # Create a ConfigMap with the Grafana dashboard.
  labels: {}                 # Labels for the ServiceMonitor, PrometheusRule and dashboard, to match your selectors.

networkPolicy:
  enabled: false             # Create a NetworkPolicy that restricts the peer port to Trow Pods.

crds:
  install: true              # Install the ImagePolicy CRD. Set to `false` if a release with another name or namespace installed it.

openshift: auto              # Adapt the security contexts to OpenShift: `true`, `false`, or `auto` to detect the API `security.openshift.io/v1`.
# For all Pods except the mirror's. You can add any other field, and remove one with null.
podSecurityContext:
  runAsUser: auto            # User ID of all Pods except the mirror's. `auto` is 65532, or unset on OpenShift. `null` or `""` removes the field.
  runAsGroup: auto           # Group ID. Accepts the same values as the user ID.
  fsGroup: auto              # Group that owns the volumes. Accepts the same values as the user ID.
  fsGroupChangePolicy: OnRootMismatch # Avoids changing the owner of every blob at each start.
  runAsNonRoot: true         # Require a user other than root.
  seccompProfile: { type: RuntimeDefault } # Seccomp profile. You can also add any other field of a Pod security context.
securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } } # Security context of Trow's container in all Pods except the mirror's.

terminationGracePeriodSeconds: 600 # Time that a Trow Pod has to stop. All but 60 seconds are available to drain it in a scale-down, or to wait for the quorum in a rollout.
priorityClassName: ""        # PriorityClass of the Trow and mirror Pods. Use `system-cluster-critical` if the namespace allows it.
serviceAccount:
  create: true               # Create a ServiceAccount for the Trow Pods.
  name: ""                   # Name of the ServiceAccount. Defaults to the StatefulSet's name, or to `default` if none is created.
  annotations: {}            # Annotations for the ServiceAccount.
nameOverride: ""             # Overrides the chart name in labels and object names.
fullnameOverride: ""         # Overrides the prefix of all object names.
commonLabels: {}             # Labels for all objects and Pods, except the data volume claims. Selectors do not use them.
commonAnnotations: {}        # Annotations for all objects, except Pod templates and the data volume claims.
updateStrategy: { type: RollingUpdate } # Update strategy of the StatefulSet: `RollingUpdate`, optionally with a `partition` under `rollingUpdate`, or `OnDelete`.
podAnnotations: {}           # Annotations for all Pods.
podLabels: {}                # Labels for all Pods.
nodeSelector: {}             # Node selector for the Trow Pods and Jobs.
tolerations: []              # Tolerations for the Trow Pods and Jobs.
affinity: {}                 # Affinity rules for the Trow Pods.
topologySpreadConstraints: [] # Replaces the default constraints, which prefer separate Kubernetes nodes and, with `zone: topology`, separate zones.
extraEnv: []                 # Additional environment variables.
extraEnvFrom: []             # Secrets and ConfigMaps with additional environment variables, in the format of `envFrom`.
extraVolumes: []             # Additional volumes, for example with CA certificates that `config` refers to.
extraVolumeMounts: []        # Mounts for the additional volumes.
extraInitContainers: []      # Init containers for the Trow Pods and the configuration check, for example to install a credential helper.
extraContainers: []          # Sidecar containers for the Trow Pods.
extraObjects: []             # Additional Kubernetes objects. An entry that is a string is rendered as a Helm template.
