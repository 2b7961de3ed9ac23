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
  maxUnavailable: 1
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
      bootstrap_expect = 3
      dir = "/cluster"
      join = ["trow-peers:5001"]
      level_delay = "24h"
      peer_listen = "0.0.0.0:5001"
      rejoin = true

    [ops]
      listen = "0.0.0.0:5002"

    [server]
      hostnames = ["trow.internal"]
      listen = "0.0.0.0:5000"
      stop_within = "10m"

    [webhook]
      listen = "0.0.0.0:10250"
      service = "trow-webhook.trow"
  # An empty user list. Pushing requires the admin token or a permission in the access policy.
  htpasswd: ""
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
    - name: http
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
            bootstrap_expect = 3
            dir = "/cluster"
            join = ["trow-peers:5001"]
            level_delay = "24h"
            peer_listen = "0.0.0.0:5001"
            rejoin = true
          [ops]
            listen = "0.0.0.0:5002"
          [server]
            hostnames = ["trow.internal"]
            listen = "0.0.0.0:5000"
            stop_within = "10m"
          [webhook]
            listen = "0.0.0.0:10250"
            service = "trow-webhook.trow"
    spec:
      serviceAccountName: trow
      automountServiceAccountToken: false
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
            - name: TROW_TOKEN_FILE
              value: /cluster/admin.token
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
            - name: cluster
              mountPath: /cluster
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
        - name: cluster
          secret:
            secretName: trow-own
            # With explicit items, a missing key delays the Pod and is reported in an event.
            items:
              - key: admin.token
                path: admin.token
              - key: ca.crt
                path: ca.crt
              - key: ca.key
                path: ca.key
              - key: join.secret
                path: join.secret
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
          value: http://trow.trow.svc:5000
        - name: TROW_TOKEN_FILE
          value: /cluster/admin.token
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
  volumes:
    - name: cluster
      secret:
        secretName: trow-own
        items:
          - key: admin.token
            path: admin.token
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
            bootstrap_expect = 3
            dir = "/cluster"
            join = ["trow-peers:5001"]
            level_delay = "24h"
            peer_listen = "0.0.0.0:5001"
            rejoin = true
          [ops]
            listen = "0.0.0.0:5002"
          [server]
            hostnames = ["trow.internal"]
            listen = "0.0.0.0:5000"
            stop_within = "10m"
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
            - name: TROW_TOKEN_FILE
              value: /cluster/admin.token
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
            - name: cluster
              mountPath: /cluster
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
        - name: cluster
          secret:
            secretName: trow-own
            # With explicit items, a missing key delays the Pod and is reported in an event.
            items:
              - key: admin.token
                path: admin.token
              - key: ca.crt
                path: ca.crt
              - key: ca.key
                path: ca.key
              - key: join.secret
                path: join.secret
