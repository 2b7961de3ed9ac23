---
# Source: trow/templates/network-policy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: trow
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: trow
      app.kubernetes.io/instance: trow
      app.kubernetes.io/component: node
  policyTypes: [Ingress]
  ingress:
    # Open to all sources, because no selector matches the API server or kubelet probes.
    - ports:
        - port: clients
        - port: metrics
        # Also while the webhook is being disabled, because the old Pods serve it until it is unregistered.
        - port: webhook
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: trow
              app.kubernetes.io/instance: trow
              app.kubernetes.io/component: node
      ports:
        - port: peers
---
# Source: trow/templates/scan.yaml
# The worker parses untrusted images and can pull all others. It gets its databases through Trow.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: trow-scan
  namespace: trow
  labels:
    app.kubernetes.io/component: scan
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: trow-scan
      app.kubernetes.io/instance: trow-scan
      app.kubernetes.io/component: scan
  policyTypes: [Ingress, Egress]
  egress:
    # Policies apply to the Pod's port, not the Service's.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: trow
              app.kubernetes.io/instance: trow
              app.kubernetes.io/component: node
      ports:
        - { protocol: TCP, port: 5000 }
    # DNS. No selector matches every cluster's resolver, such as NodeLocal DNSCache.
    - ports:
        - { protocol: UDP, port: 53 }
        - { protocol: TCP, port: 53 }
---
# Source: trow/templates/disruption-budget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: trow
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
spec:
  # The leader sets `maxUnavailable` to 0 while blobs are under-replicated, otherwise to 1. Until it is set, ready Pods cannot be evicted.
  # An unready Pod must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: trow
      app.kubernetes.io/instance: trow
      app.kubernetes.io/component: node
---
# Source: trow/templates/rights.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: trow
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
---
# Source: trow/templates/scan.yaml
# The worker's identity in Trow. It has no Kubernetes API permissions.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: trow-scan
  namespace: trow
  labels:
    app.kubernetes.io/component: scan
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
automountServiceAccountToken: false
---
# Source: trow/templates/configmap.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: trow
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
data:
  # Read only by Pods of earlier charts that restart during the upgrade. Other Pods use their trow.io/settings annotation.
  trow.toml: |
    [auth]
      anonymous_pull = true
      htpasswd = "/config/htpasswd"

    [cache]
      high = "75%"
      low = "65%"

    [cluster]
      join = ["trow-peers:5001"]
      level_delay = "24h"
      peer_listen = "0.0.0.0:5001"

    [kubernetes]
      set = "trow"
      webhooks = "/config/webhooks.yaml"

    [ops]
      listen = "0.0.0.0:5002"

    [retention]
      running = true

    [scan]
      database = "f/public.ecr.aws/aquasecurity/trivy-db:2"
      enabled = true
      java_database = "f/public.ecr.aws/aquasecurity/trivy-java-db:1"
      platforms = ["linux/amd64", "linux/arm64"]
      repos = ["team-a/**", "f/docker.io/**"]

    [server]
      hostnames = ["registry.example.com"]
      listen = "0.0.0.0:5000"
      stop_within = "10m"
      [server.tls]
        cert = "/tls/tls.crt"
        key = "/tls/tls.key"

    [webhook]
      listen = "0.0.0.0:10250"
      service = "trow-webhook.trow"
  # An empty user list. Pushing requires the admin token or a permission in the access policy.
  htpasswd: ""
  # Kubelet configuration. It matches only Trow's hostnames, so that no other registry receives Pod tokens.
  credential-provider.yaml: |
    apiVersion: kubelet.config.k8s.io/v1
    kind: CredentialProviderConfig
    providers:
      - name: trow
        apiVersion: credentialprovider.kubelet.k8s.io/v1
        args: [credential-provider]
        matchImages: ["registry.example.com"]
        defaultCacheDuration: 0s
        tokenAttributes:
          serviceAccountTokenAudience: "trow"
          cacheType: Token
          requireServiceAccount: true
  # Always present: during an upgrade that disables the webhook, old Pods need this file to restart and to unregister.
  webhooks.yaml: |
    validating:
      - name: pods.trow.io
        admissionReviewVersions: [v1]
        matchPolicy: Equivalent
        timeoutSeconds: 10
        clientConfig:
          service:
            name: trow-webhook
            namespace: trow
            path: /validate-image
            port: 443
        namespaceSelector:
          matchExpressions:
            # Trow's own Pods must be able to start while the webhook is down.
            - key: kubernetes.io/metadata.name
              operator: NotIn
              values: ["trow","kube-system"]
        # A real review may record that an image is signed.
        sideEffects: NoneOnDryRun
        failurePolicy: Fail
        matchConditions:
          - name: images-may-have-changed
            expression: >-
              request.operation == 'CREATE'
              || (has(request.subResource) && request.subResource != '')
              || object.spec.containers.map(c, c.image) != oldObject.spec.containers.map(c, c.image)
              || (has(object.spec.initContainers) && object.spec.initContainers.map(c, c.image) != oldObject.spec.initContainers.map(c, c.image))
        rules:
          - apiGroups: [""]
            apiVersions: ["*"]
            operations: [CREATE, UPDATE]
            resources: [pods]
            scope: Namespaced
          - apiGroups: [""]
            apiVersions: ["*"]
            operations: [UPDATE]
            resources: [pods/ephemeralcontainers]
            scope: Namespaced
      # Provides early feedback on workloads. Their Pods are validated too, but only warned about for `vulnerabilities`.
      - name: templates.trow.io
        admissionReviewVersions: [v1]
        matchPolicy: Equivalent
        timeoutSeconds: 10
        clientConfig:
          service:
            name: trow-webhook
            namespace: trow
            path: /validate-image
            port: 443
        namespaceSelector:
          matchExpressions:
            # Trow's own Pods must be able to start while the webhook is down.
            - key: kubernetes.io/metadata.name
              operator: NotIn
              values: ["trow","kube-system"]
        sideEffects: NoneOnDryRun
        failurePolicy: Ignore
        matchConditions:
          - name: images-may-have-changed
            expression: >-
              request.operation == 'CREATE'
              || (has(object.spec.template) && object.spec.template != oldObject.spec.template)
              || (has(object.spec.jobTemplate) && object.spec.jobTemplate != oldObject.spec.jobTemplate)
        rules:
          - apiGroups: [""]
            apiVersions: ["*"]
            operations: [CREATE, UPDATE]
            resources: [replicationcontrollers]
            scope: Namespaced
          - apiGroups: [apps]
            apiVersions: ["*"]
            operations: [CREATE, UPDATE]
            resources: [deployments, statefulsets, daemonsets, replicasets]
            scope: Namespaced
          - apiGroups: [batch]
            apiVersions: ["*"]
            operations: [CREATE, UPDATE]
            resources: [jobs, cronjobs]
            scope: Namespaced
    mutating:
      # /pin-image only pins the images whose content the policy checks. /mutate-image also applies its `mutate` section.
      - name: rewrite.trow.io
        admissionReviewVersions: [v1]
        matchPolicy: Equivalent
        timeoutSeconds: 10
        clientConfig:
          service:
            name: trow-webhook
            namespace: trow
            path: /pin-image
            port: 443
        namespaceSelector:
          matchExpressions:
            # Trow's own Pods must be able to start while the webhook is down.
            - key: kubernetes.io/metadata.name
              operator: NotIn
              values: ["trow","kube-system"]
        sideEffects: None
        # The validating webhook checks the result.
        failurePolicy: Ignore
        reinvocationPolicy: IfNeeded
        matchConditions:
          - name: images-may-have-changed
            expression: >-
              request.operation == 'CREATE'
              || (has(request.subResource) && request.subResource != '')
              || object.spec.containers.map(c, c.image) != oldObject.spec.containers.map(c, c.image)
              || (has(object.spec.initContainers) && object.spec.initContainers.map(c, c.image) != oldObject.spec.initContainers.map(c, c.image))
        rules:
          - apiGroups: [""]
            apiVersions: ["*"]
            operations: [CREATE, UPDATE]
            resources: [pods]
            scope: Namespaced
          - apiGroups: [""]
            apiVersions: ["*"]
            operations: [UPDATE]
            resources: [pods/ephemeralcontainers]
            scope: Namespaced
---
# Source: trow/templates/policies.yaml
# The leader watches this ConfigMap and applies it, so whoever can write it is an administrator of Trow.
# It exists even if nothing is declared, because a missing ConfigMap would not delete the last robot account.
apiVersion: v1
kind: ConfigMap
metadata:
  name: trow-policies
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
data:
  declaration.yaml: |
    version: 1
    policies:
      pins: []
      trustRoots: []
    robots: []
---
# Source: trow/templates/access.yaml
# Trow derives access rules from RBAC. It reads these objects only if the access policy trusts service account tokens.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trow.trow.roles
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
rules:
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, clusterroles, rolebindings, clusterrolebindings]
    verbs: [list, watch]
---
# Source: trow/templates/access.yaml
# Not bound by default, and not aggregated to `edit` or `admin`, which many service accounts have.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trow.trow.pull
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
rules:
  - apiGroups: [trow.io]
    resources: [repositories]
    verbs: [pull]
---
# Source: trow/templates/access.yaml
# Not bound by default, and not aggregated to `edit` or `admin`, which many service accounts have.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trow.trow.push
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
rules:
  - apiGroups: [trow.io]
    resources: [repositories]
    verbs: [push]
---
# Source: trow/templates/access.yaml
# Lets kubelets request service account tokens with this audience for their Pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trow.trow.audience
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
rules:
  - apiGroups: [""]
    resources: ["trow"]
    verbs: [request-serviceaccounts-token-audience]
---
# Source: trow/templates/rights.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trow.trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
rules:
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations, mutatingwebhookconfigurations]
    resourceNames: [trow.trow]
    verbs: [get, patch]
  # Needed for namespace selectors in the policy, and to detect the deletion of Trow's namespace.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch]
---
# Source: trow/templates/rights.yaml
# Lets Trow find the images in use and protect them from deletion.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trow.trow.running
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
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
# Source: trow/templates/access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: trow.trow.roles
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: trow.trow.roles
subjects:
  - kind: ServiceAccount
    name: trow
    namespace: trow
---
# Source: trow/templates/access.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: trow.trow.audience
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: trow.trow.audience
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: system:nodes
---
# Source: trow/templates/rights.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: trow.trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: trow.trow
subjects:
  - kind: ServiceAccount
    name: trow
    namespace: trow
---
# Source: trow/templates/rights.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: trow.trow.running
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: trow.trow.running
subjects:
  - kind: ServiceAccount
    name: trow
    namespace: trow
---
# Source: trow/templates/rights.yaml
# With resourceNames, `list` and `watch` require a field selector for that name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: trow
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
rules:
  # Distinguishes a restart from a scale-down.
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [trow]
    verbs: [get]
  # The cluster's keys. RBAC cannot restrict `create` by name.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [trow-cluster]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  # Blocks evictions while blobs are under-replicated.
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    resourceNames: [trow]
    verbs: [get, patch]
  # Tells a Pod that is cut off from its peers that they have a quorum. OpenShift requires `delete` to set its owner.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [trow-quorum]
    verbs: [get, patch, delete]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  # The image policy and its status.
  - apiGroups: [trow.io]
    resources: [imagepolicies]
    resourceNames: [trow]
    verbs: [get, list, watch]
  - apiGroups: [trow.io]
    resources: [imagepolicies/status]
    resourceNames: [trow]
    verbs: [patch]
  # The declared policies and robot accounts.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [trow-policies]
    verbs: [get, list, watch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
---
# Source: trow/templates/rights.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: trow
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: trow
subjects:
  - kind: ServiceAccount
    name: trow
    namespace: trow
---
# Source: trow/templates/services.yaml
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: trow
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
spec:
  type: ClusterIP
  trafficDistribution: PreferSameZone
  selector:
    app.kubernetes.io/name: trow
    app.kubernetes.io/instance: trow
    app.kubernetes.io/component: node
  ports:
    - name: https
      port: 5000
      targetPort: clients
---
# Source: trow/templates/services.yaml
# For peer traffic. Pods need DNS records while they join or shut down.
apiVersion: v1
kind: Service
metadata:
  name: trow-peers
  namespace: trow
  labels:
    app.kubernetes.io/component: node
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: trow
    app.kubernetes.io/instance: trow
    app.kubernetes.io/component: node
  ports:
    - name: peers
      port: 5001
      targetPort: peers
    - name: metrics
      port: 5002
      targetPort: metrics
---
# Source: trow/templates/services.yaml
# For the API server. A separate Service, so that exposing the registry does not expose the webhook.
apiVersion: v1
kind: Service
metadata:
  name: trow-webhook
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
spec:
  selector:
    app.kubernetes.io/name: trow
    app.kubernetes.io/instance: trow
    app.kubernetes.io/component: node
  ports:
    - name: https
      port: 443
      targetPort: webhook
---
# Source: trow/templates/scan.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: trow-scan
  namespace: trow
  labels:
    app.kubernetes.io/component: scan
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
spec:
  # A second worker would only repeat the same scans.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: trow-scan
      app.kubernetes.io/instance: trow-scan
      app.kubernetes.io/component: scan
  template:
    metadata:
      labels:
        app.kubernetes.io/component: scan
        app.kubernetes.io/instance: trow-scan
        app.kubernetes.io/name: trow-scan
    spec:
      serviceAccountName: trow-scan
      automountServiceAccountToken: false
      enableServiceLinks: false
      nodeSelector:
        pool: batch
      tolerations:
      - key: batch
        operator: Exists
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: trivy
          image: ghcr.io/aquasecurity/trivy:0.76.1
          imagePullPolicy: IfNotPresent
          command: [cp, /usr/local/bin/trivy, /trivy/trivy]
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 1
              ephemeral-storage: 10Gi
              memory: 2Gi
          volumeMounts:
            - name: trivy
              mountPath: /trivy
      containers:
        - name: worker
          image: docker.io/library/trow:1.0.0
          imagePullPolicy: IfNotPresent
          args:
            - scan
            - worker
            - --server=https://trow.trow.svc:5000
            - --token-file=/token/token
            - --temp-dir=/scratch
            - --trivy=/trivy/trivy
            - --ca-file=/tls/tls.crt
            - --tls-server-name=registry.example.com
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 1
              ephemeral-storage: 10Gi
              memory: 2Gi
          volumeMounts:
            - name: scratch
              mountPath: /scratch
            - name: trivy
              mountPath: /trivy
              readOnly: true
            - name: token
              mountPath: /token
              readOnly: true
            - name: tls
              mountPath: /tls
              readOnly: true
      volumes:
        - name: scratch
          emptyDir:
            sizeLimit: "30Gi"
        - name: trivy
          emptyDir: {}
        - name: token
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  audience: "trow"
                  expirationSeconds: 3600
        - name: tls
          secret:
            secretName: trow-tls
            items:
              - key: tls.crt
                path: tls.crt
---
# Source: trow/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: trow
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
  annotations:
    trow.io/declared: none
spec:
  replicas: 3
  serviceName: trow-peers
  # OrderedReady would deadlock, because the first Pod cannot form a quorum alone.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: trow
      app.kubernetes.io/instance: trow
      app.kubernetes.io/component: node
  template:
    metadata:
      labels:
        app.kubernetes.io/component: node
        app.kubernetes.io/instance: trow
        app.kubernetes.io/name: trow
      annotations:
        trow.io/settings: |
          [auth]
            anonymous_pull = true
            htpasswd = "/config/htpasswd"
          [cache]
            high = "75%"
            low = "65%"
          [cluster]
            join = ["trow-peers:5001"]
            level_delay = "24h"
            peer_listen = "0.0.0.0:5001"
          [kubernetes]
            set = "trow"
            webhooks = "/config/webhooks.yaml"
          [ops]
            listen = "0.0.0.0:5002"
          [retention]
            running = true
          [scan]
            database = "f/public.ecr.aws/aquasecurity/trivy-db:2"
            enabled = true
            java_database = "f/public.ecr.aws/aquasecurity/trivy-java-db:1"
            platforms = ["linux/amd64", "linux/arm64"]
            repos = ["team-a/**", "f/docker.io/**"]
          [server]
            hostnames = ["registry.example.com"]
            listen = "0.0.0.0:5000"
            stop_within = "10m"
            [server.tls]
              cert = "/tls/tls.crt"
              key = "/tls/tls.key"
          [webhook]
            listen = "0.0.0.0:10250"
            service = "trow-webhook.trow"
    spec:
      serviceAccountName: trow
      automountServiceAccountToken: true
      # A Service named trow would give Pods TROW_PORT and others, which look like settings.
      enableServiceLinks: false
      # Allows a node to hand over its blobs during a scale-down, or to wait while the quorum depends on it.
      terminationGracePeriodSeconds: 600
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      # Lets the CLI in this Pod connect with a hostname that the certificate covers.
      hostAliases:
        - ip: 127.0.0.1
          hostnames: [registry.example.com]
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          # DoNotSchedule could keep a Pod away from the Kubernetes node that has its local volume.
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: trow
              app.kubernetes.io/instance: trow
              app.kubernetes.io/component: node
      containers:
        - name: trow
          image: docker.io/library/trow:1.0.0
          imagePullPolicy: IfNotPresent
          args: [serve]
          env:
            - name: POD_GRACE_PERIOD_SECONDS
              value: "600"
            # The nodes grant `scan` to this account's token. These are not settings, because earlier images reject unknown settings.
            - name: SCAN_WORKER_SERVICE_ACCOUNT
              value: "trow-scan"
            - name: SCAN_WORKER_AUDIENCE
              value: "trow"
            - name: TROW_CONFIG
              value: /trow-settings/trow.toml
            - name: TROW_DATA_DIR
              value: /data
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: TROW_CLUSTER_NAME
              value: $(POD_NAME)
            # A short name works with any cluster domain.
            - name: TROW_CLUSTER_PEER_ADVERTISE
              value: $(POD_NAME).trow-peers:5001
            - name: TROW_CLUSTER_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: TROW_SERVER
              value: https://registry.example.com:5000
            - name: TROW_CA_FILE
              value: /tls/tls.crt
          ports:
            - name: clients
              containerPort: 5000
            - name: peers
              containerPort: 5001
            - name: metrics
              containerPort: 5002
            - name: webhook
              containerPort: 10250
          # Checks only the process, because restarts do not restore a lost quorum.
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # A hung process does not react to SIGTERM.
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              # Keep serving until the endpoint's removal has reached every Kubernetes node.
              sleep:
                seconds: 10
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
          volumeMounts:
            - name: data
              mountPath: /data
            - name: trow-settings
              mountPath: /trow-settings
              readOnly: true
            # Mount the whole directory, because subPath mounts are never updated.
            - name: config
              mountPath: /config
              readOnly: true
            - name: tls
              mountPath: /tls
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: trow
        - name: trow-settings
          downwardAPI:
            items:
              - path: trow.toml
                fieldRef:
                  fieldPath: metadata.annotations['trow.io/settings']
        - name: tls
          secret:
            secretName: trow-tls
            # With explicit items, a missing key delays the Pod and is reported in an event.
            items:
              - key: tls.crt
                path: tls.crt
              - key: tls.key
                path: tls.key
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          app.kubernetes.io/component: node
          app.kubernetes.io/instance: trow
          app.kubernetes.io/name: trow
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 20Gi
---
# Source: trow/templates/webhook.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: trow.trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
---
# Source: trow/templates/webhook.yaml
# Initially empty, so that a failed installation blocks no Pods. The leader adds `webhooks` while a policy is in force.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: trow.trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
---
# Source: trow/templates/tests/healthy.yaml
# `helm test`: every node is up and has caught up.
apiVersion: v1
kind: Pod
metadata:
  name: trow-test
  namespace: trow
  labels:
    app.kubernetes.io/component: test
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: wait
      image: docker.io/library/trow:1.0.0
      imagePullPolicy: IfNotPresent
      args: [cluster, wait, --for, healthy, --timeout, 2m]
      env:
        - name: TROW_SERVER
          value: https://trow.trow.svc:5000
        - name: TROW_TOKEN_FILE
          value: /cluster/admin.token
        - name: TROW_CA_FILE
          value: /tls/tls.crt
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
      resources:
        requests: { cpu: 10m, memory: 32Mi }
        limits: { cpu: 500m, memory: 128Mi }
      volumeMounts:
        - name: cluster
          mountPath: /cluster
          readOnly: true
        - name: tls
          mountPath: /tls
          readOnly: true
  volumes:
    - name: cluster
      secret:
        secretName: trow-cluster
        items:
          - key: admin.token
            path: admin.token
    - name: tls
      secret:
        secretName: trow-tls
        items:
          - key: tls.crt
            path: tls.crt
---
# Source: trow/templates/config-check.yaml
# Validates the new configuration with the new image before an upgrade changes anything.
# Argo CD also runs it before the first install, so it must not depend on other objects of the release.
apiVersion: batch/v1
kind: Job
metadata:
  name: trow-config-check
  namespace: trow
  labels:
    app.kubernetes.io/component: config-check
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 120
  # Uninstalling does not delete a failed hook.
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      # The selectors and anti-affinity rules of the nodes must not match this Pod.
      # Sidecar injection is disabled, because a service mesh sidecar would keep the Job from completing.
      labels:
        app.kubernetes.io/component: config-check
        app.kubernetes.io/name: trow-config-check
        sidecar.istio.io/inject: "false"
      # trow.io/htpasswd and trow.io/webhooks.yaml are placeholders for the files of the ConfigMap.
      annotations:
        linkerd.io/inject: disabled
        trow.io/htpasswd: ""
        trow.io/webhooks.yaml: 'validating: []'
        trow.io/settings: |
          [auth]
            anonymous_pull = true
            htpasswd = "/config/htpasswd"
          [cache]
            high = "75%"
            low = "65%"
          [cluster]
            join = ["trow-peers:5001"]
            level_delay = "24h"
            peer_listen = "0.0.0.0:5001"
          [kubernetes]
            set = "trow"
            webhooks = "/config/webhooks.yaml"
          [ops]
            listen = "0.0.0.0:5002"
          [retention]
            running = true
          [scan]
            database = "f/public.ecr.aws/aquasecurity/trivy-db:2"
            enabled = true
            java_database = "f/public.ecr.aws/aquasecurity/trivy-java-db:1"
            platforms = ["linux/amd64", "linux/arm64"]
            repos = ["team-a/**", "f/docker.io/**"]
          [server]
            hostnames = ["registry.example.com"]
            listen = "0.0.0.0:5000"
            stop_within = "10m"
            [server.tls]
              cert = "/tls/tls.crt"
              key = "/tls/tls.key"
          [webhook]
            listen = "0.0.0.0:10250"
            service = "trow-webhook.trow"
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: trow
          image: docker.io/library/trow:1.0.0
          imagePullPolicy: IfNotPresent
          args: [serve, --check]
          env:
            - name: TROW_CONFIG
              value: /trow-settings/trow.toml
            - name: TROW_DATA_DIR
              value: /data
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: TROW_CLUSTER_NAME
              value: $(POD_NAME)
            # A short name works with any cluster domain.
            - name: TROW_CLUSTER_PEER_ADVERTISE
              value: $(POD_NAME).trow-peers:5001
            - name: TROW_CLUSTER_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: TROW_SERVER
              value: https://registry.example.com:5000
            - name: TROW_CA_FILE
              value: /tls/tls.crt
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { cpu: 500m, memory: 128Mi }
          volumeMounts:
            - name: data
              mountPath: /data
            - name: trow-settings
              mountPath: /trow-settings
              readOnly: true
            # Mount the whole directory, because subPath mounts are never updated.
            - name: config
              mountPath: /config
              readOnly: true
            - name: tls
              mountPath: /tls
              readOnly: true
      volumes:
        - name: data
          emptyDir: {}
        - name: config
          downwardAPI:
            items:
              - path: htpasswd
                fieldRef:
                  fieldPath: metadata.annotations['trow.io/htpasswd']
              - path: webhooks.yaml
                fieldRef:
                  fieldPath: metadata.annotations['trow.io/webhooks.yaml']
        - name: trow-settings
          downwardAPI:
            items:
              - path: trow.toml
                fieldRef:
                  fieldPath: metadata.annotations['trow.io/settings']
        - name: tls
          secret:
            secretName: trow-tls
            # With explicit items, a missing key delays the Pod and is reported in an event.
            items:
              - key: tls.crt
                path: tls.crt
              - key: tls.key
                path: tls.key
