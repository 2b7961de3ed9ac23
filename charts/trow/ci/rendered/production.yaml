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
# Source: trow/templates/mirror.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: trow-mirror
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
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
      [auth.sso]
        client_secret_file = "/sso/client-secret"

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
      enabled = true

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
# Source: trow/templates/metrics.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: trow-dashboard
  namespace: trow
  # Grafana's dashboard sidecar selects the label grafana_dashboard.
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    grafana_dashboard: "1"
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
data:
  trow.json: |
    {
      "title": "Trow",
      "uid": "trow",
      "tags": [
        "trow"
      ],
      "schemaVersion": 39,
      "version": 1,
      "editable": true,
      "timezone": "browser",
      "refresh": "30s",
      "time": {
        "from": "now-6h",
        "to": "now"
      },
      "templating": {
        "list": [
          {
            "name": "datasource",
            "label": "Data source",
            "type": "datasource",
            "query": "prometheus"
          },
          {
            "name": "job",
            "label": "Job",
            "type": "query",
            "datasource": {
              "type": "prometheus",
              "uid": "${datasource}"
            },
            "query": {
              "query": "label_values(trow_build_info, job)",
              "refId": "v"
            },
            "refresh": 2,
            "multi": true,
            "includeAll": true,
            "current": {
              "text": "All",
              "value": "$__all"
            }
          },
          {
            "name": "instance",
            "label": "Node",
            "type": "query",
            "datasource": {
              "type": "prometheus",
              "uid": "${datasource}"
            },
            "query": {
              "query": "label_values(trow_build_info{job=~\"$job\"}, instance)",
              "refId": "v"
            },
            "refresh": 2,
            "multi": true,
            "includeAll": true,
            "current": {
              "text": "All",
              "value": "$__all"
            }
          }
        ]
      },
      "annotations": {
        "list": []
      },
      "panels": [
        {
          "id": 1,
          "type": "row",
          "title": "Cluster health",
          "collapsed": false,
          "gridPos": {
            "h": 1,
            "w": 24,
            "x": 0,
            "y": 0
          },
          "panels": []
        },
        {
          "id": 2,
          "type": "stat",
          "title": "Nodes with quorum",
          "description": "Nodes that see a leader with a quorum. In a healthy cluster, this equals the number of nodes.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 4,
            "x": 0,
            "y": 1
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum(trow_raft_quorum{job=~\"$job\",instance=~\"$instance\"})",
              "legendFormat": ""
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "red",
                    "value": null
                  },
                  {
                    "color": "green",
                    "value": 1
                  }
                ]
              }
            },
            "overrides": []
          },
          "options": {
            "reduceOptions": {
              "calcs": [
                "lastNotNull"
              ],
              "fields": "",
              "values": false
            },
            "colorMode": "background",
            "graphMode": "none"
          }
        },
        {
          "id": 3,
          "type": "stat",
          "title": "Unreachable nodes",
          "description": "Members that have not responded for more than 2 seconds.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 4,
            "x": 4,
            "y": 1
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max(trow_members{job=~\"$job\",instance=~\"$instance\",state=\"down\"})",
              "legendFormat": ""
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "green",
                    "value": null
                  },
                  {
                    "color": "red",
                    "value": 1
                  }
                ]
              }
            },
            "overrides": []
          },
          "options": {
            "reduceOptions": {
              "calcs": [
                "lastNotNull"
              ],
              "fields": "",
              "values": false
            },
            "colorMode": "background",
            "graphMode": "none"
          }
        },
        {
          "id": 4,
          "type": "stat",
          "title": "Lost blobs",
          "description": "Blobs without an intact replica. Run `trow lost list` to find the affected images.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 4,
            "x": 8,
            "y": 1
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max(trow_lost_blobs{job=~\"$job\",instance=~\"$instance\"})",
              "legendFormat": ""
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "green",
                    "value": null
                  },
                  {
                    "color": "red",
                    "value": 1
                  }
                ]
              }
            },
            "overrides": []
          },
          "options": {
            "reduceOptions": {
              "calcs": [
                "lastNotNull"
              ],
              "fields": "",
              "values": false
            },
            "colorMode": "background",
            "graphMode": "none"
          }
        },
        {
          "id": 5,
          "type": "stat",
          "title": "Missing replicas",
          "description": "Blob replicas that running nodes have yet to fetch.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 4,
            "x": 12,
            "y": 1
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum(trow_under_replicated_blobs{job=~\"$job\",instance=~\"$instance\"})",
              "legendFormat": ""
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "green",
                    "value": null
                  },
                  {
                    "color": "orange",
                    "value": 1
                  }
                ]
              }
            },
            "overrides": []
          },
          "options": {
            "reduceOptions": {
              "calcs": [
                "lastNotNull"
              ],
              "fields": "",
              "values": false
            },
            "colorMode": "background",
            "graphMode": "none"
          }
        },
        {
          "id": 6,
          "type": "stat",
          "title": "Rebalancing partitions",
          "description": "Partitions that are moving between nodes, out of 1024.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 4,
            "x": 16,
            "y": 1
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max(trow_partitions{job=~\"$job\",instance=~\"$instance\",state=\"moving\"})",
              "legendFormat": ""
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "green",
                    "value": null
                  },
                  {
                    "color": "orange",
                    "value": 1
                  }
                ]
              }
            },
            "overrides": []
          },
          "options": {
            "reduceOptions": {
              "calcs": [
                "lastNotNull"
              ],
              "fields": "",
              "values": false
            },
            "colorMode": "background",
            "graphMode": "none"
          }
        },
        {
          "id": 7,
          "type": "stat",
          "title": "Minimum free disk space",
          "description": "Free space on the fullest node.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 4,
            "w": 4,
            "x": 20,
            "y": 1
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "min(trow_disk_bytes{job=~\"$job\",instance=~\"$instance\",kind=\"free\"} / ignoring(kind) trow_disk_bytes{job=~\"$job\",instance=~\"$instance\",kind=\"total\"})",
              "legendFormat": ""
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "percentunit",
              "thresholds": {
                "mode": "absolute",
                "steps": [
                  {
                    "color": "red",
                    "value": null
                  },
                  {
                    "color": "orange",
                    "value": 0.1
                  },
                  {
                    "color": "green",
                    "value": 0.2
                  }
                ]
              }
            },
            "overrides": []
          },
          "options": {
            "reduceOptions": {
              "calcs": [
                "lastNotNull"
              ],
              "fields": "",
              "values": false
            },
            "colorMode": "background",
            "graphMode": "none"
          }
        },
        {
          "id": 8,
          "type": "row",
          "title": "Client traffic",
          "collapsed": false,
          "gridPos": {
            "h": 1,
            "w": 24,
            "x": 0,
            "y": 5
          },
          "panels": []
        },
        {
          "id": 9,
          "type": "timeseries",
          "title": "Request rate",
          "description": "Requests per second, by route and method.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 0,
            "y": 6
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (route, method) (rate(trow_http_requests_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
              "legendFormat": "{{method}} {{route}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "reqps",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 10,
          "type": "timeseries",
          "title": "Error rate (4xx and 5xx)",
          "description": "Responses by status code. Clients routinely get 404 when they check whether a blob exists.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 8,
            "y": 6
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (code) (rate(trow_http_requests_total{job=~\"$job\",instance=~\"$instance\",code=~\"[45]..\"}[$__rate_interval]))",
              "legendFormat": "{{code}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "reqps",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 11,
          "type": "timeseries",
          "title": "Request latency (p50, p99)",
          "description": "Time until the response headers are sent, across all routes.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 16,
            "y": 6
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "histogram_quantile(0.5, sum by (le) (rate(trow_http_request_seconds_bucket{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])))",
              "legendFormat": "p50"
            },
            {
              "refId": "B",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "histogram_quantile(0.99, sum by (le) (rate(trow_http_request_seconds_bucket{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])))",
              "legendFormat": "p99"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "s",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 12,
          "type": "timeseries",
          "title": "Blob throughput",
          "description": "Bytes received from clients (in) and sent to clients (out).",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 0,
            "y": 13
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (direction) (rate(trow_blob_bytes_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
              "legendFormat": "{{direction}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "Bps",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 13,
          "type": "timeseries",
          "title": "Open uploads",
          "description": "Upload sessions by the node's role: coordinator (home) or replica (mirror).",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 8,
            "y": 13
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (role) (trow_uploads{job=~\"$job\",instance=~\"$instance\"})",
              "legendFormat": "{{role}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 14,
          "type": "timeseries",
          "title": "Upload limit usage",
          "description": "At 100%, new uploads are rejected with HTTP 429.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 16,
            "y": 13
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "trow_uploads_used_ratio{job=~\"$job\",instance=~\"$instance\"}",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "percentunit",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 37,
          "type": "timeseries",
          "title": "Read cache hit ratio",
          "description": "Of the requests for large blobs that a node does not store, the share that needed no new transfer from another node.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 0,
            "y": 20
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (instance) (rate(trow_read_cache_requests_total{job=~\"$job\",instance=~\"$instance\",result=~\"hit|shared\"}[$__rate_interval])) / sum by (instance) (rate(trow_read_cache_requests_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "percentunit",
              "min": 0,
              "max": 1
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 38,
          "type": "timeseries",
          "title": "Peer traffic by zone",
          "description": "Bytes that each node sends to other nodes, by the zone of the receiver. This includes traffic within a zone.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 12,
            "x": 12,
            "y": 20
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (instance, zone) (rate(trow_peer_zone_bytes_total{job=~\"$job\",instance=~\"$instance\",direction=\"out\"}[$__rate_interval]))",
              "legendFormat": "{{instance}} to {{zone}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "Bps",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 15,
          "type": "row",
          "title": "Raft consensus",
          "collapsed": false,
          "gridPos": {
            "h": 1,
            "w": 24,
            "x": 0,
            "y": 27
          },
          "panels": []
        },
        {
          "id": 16,
          "type": "timeseries",
          "title": "Leader",
          "description": "1 on the current leader.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 0,
            "y": 28
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "trow_raft_is_leader{job=~\"$job\",instance=~\"$instance\"}",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 17,
          "type": "timeseries",
          "title": "Leader changes",
          "description": "Leader changes seen by each node.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 8,
            "y": 28
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "increase(trow_raft_elections_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 18,
          "type": "timeseries",
          "title": "Applied log index",
          "description": "A line below the others indicates a lagging node.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 16,
            "y": 28
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "trow_raft_applied_index{job=~\"$job\",instance=~\"$instance\"}",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short"
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 19,
          "type": "timeseries",
          "title": "Proposals by outcome",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 0,
            "y": 35
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (outcome) (rate(trow_raft_proposals_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
              "legendFormat": "{{outcome}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "ops",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 20,
          "type": "timeseries",
          "title": "Proposal latency (p50, p99)",
          "description": "Time from proposing a write until its outcome is known.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 8,
            "y": 35
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "histogram_quantile(0.5, sum by (le) (rate(trow_raft_proposal_seconds_bucket{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])))",
              "legendFormat": "p50"
            },
            {
              "refId": "B",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "histogram_quantile(0.99, sum by (le) (rate(trow_raft_proposal_seconds_bucket{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])))",
              "legendFormat": "p99"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "s",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 21,
          "type": "timeseries",
          "title": "Log fsync latency (p99)",
          "description": "Every write waits for an fsync on a majority of the voters.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 16,
            "y": 35
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "histogram_quantile(0.99, sum by (instance, le) (rate(trow_raft_log_fsync_seconds_bucket{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])))",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "s",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 22,
          "type": "timeseries",
          "title": "Reads per ReadIndex round",
          "description": "Higher values mean more effective batching under load.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 0,
            "y": 42
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (instance) (rate(trow_raft_reads_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])) / sum by (instance) (rate(trow_raft_read_rounds_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 23,
          "type": "timeseries",
          "title": "Raft log size",
          "description": "The size drops after log compaction.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 8,
            "y": 42
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "trow_raft_log_bytes{job=~\"$job\",instance=~\"$instance\"}",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "bytes",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 24,
          "type": "timeseries",
          "title": "Peer traffic",
          "description": "Traffic between nodes, by kind and direction.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 16,
            "y": 42
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "sum by (kind, direction) (rate(trow_peer_bytes_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval]))",
              "legendFormat": "{{kind}} {{direction}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "Bps",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 25,
          "type": "row",
          "title": "Storage",
          "collapsed": false,
          "gridPos": {
            "h": 1,
            "w": 24,
            "x": 0,
            "y": 49
          },
          "panels": []
        },
        {
          "id": 26,
          "type": "timeseries",
          "title": "Stored blobs",
          "description": "Unique blobs, regardless of the number of replicas.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 0,
            "y": 50
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "max(trow_durable_blobs{job=~\"$job\",instance=~\"$instance\"})",
              "legendFormat": "blobs"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 27,
          "type": "timeseries",
          "title": "Repair queue",
          "description": "Blobs that each node is waiting to fetch.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 8,
            "y": 50
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "trow_repair_queue_blobs{job=~\"$job\",instance=~\"$instance\"}",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 28,
          "type": "timeseries",
          "title": "Repair throughput",
          "description": "Limited by repair.rate on each node.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 16,
            "y": 50
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "rate(trow_repair_bytes_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "Bps",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 29,
          "type": "timeseries",
          "title": "Free disk space",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 0,
            "y": 57
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "trow_disk_bytes{job=~\"$job\",instance=~\"$instance\",kind=\"free\"}",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "bytes",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 30,
          "type": "timeseries",
          "title": "Blob disk usage",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 8,
            "y": 57
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "trow_disk_bytes{job=~\"$job\",instance=~\"$instance\",kind=\"blobs\"}",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "bytes",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 31,
          "type": "timeseries",
          "title": "Corrupt blobs detected",
          "description": "Repeated corruption indicates a failing disk.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 16,
            "y": 57
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "increase(trow_damaged_blobs_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 32,
          "type": "row",
          "title": "Processes",
          "collapsed": false,
          "gridPos": {
            "h": 1,
            "w": 24,
            "x": 0,
            "y": 64
          },
          "panels": []
        },
        {
          "id": 33,
          "type": "timeseries",
          "title": "Resident memory",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 0,
            "y": 65
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "process_resident_memory_bytes{job=~\"$job\",instance=~\"$instance\"}",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "bytes",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 34,
          "type": "timeseries",
          "title": "CPU usage",
          "description": "Cores in use.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 8,
            "y": 65
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "rate(process_cpu_seconds_total{job=~\"$job\",instance=~\"$instance\"}[$__rate_interval])",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 35,
          "type": "timeseries",
          "title": "File descriptor usage",
          "description": "Open file descriptors as a fraction of the limit.",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 7,
            "w": 8,
            "x": 16,
            "y": 65
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "process_open_fds{job=~\"$job\",instance=~\"$instance\"} / process_max_fds{job=~\"$job\",instance=~\"$instance\"}",
              "legendFormat": "{{instance}}"
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "percentunit",
              "min": 0
            },
            "overrides": []
          },
          "options": {
            "legend": {
              "displayMode": "list",
              "placement": "bottom"
            },
            "tooltip": {
              "mode": "multi"
            }
          }
        },
        {
          "id": 36,
          "type": "table",
          "title": "Build and uptime",
          "description": "",
          "datasource": {
            "type": "prometheus",
            "uid": "${datasource}"
          },
          "gridPos": {
            "h": 6,
            "w": 24,
            "x": 0,
            "y": 72
          },
          "targets": [
            {
              "refId": "A",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "trow_build_info{job=~\"$job\",instance=~\"$instance\"}",
              "legendFormat": "",
              "format": "table",
              "instant": true
            },
            {
              "refId": "B",
              "datasource": {
                "type": "prometheus",
                "uid": "${datasource}"
              },
              "expr": "time() - process_start_time_seconds{job=~\"$job\",instance=~\"$instance\"}",
              "legendFormat": "",
              "format": "table",
              "instant": true
            }
          ],
          "fieldConfig": {
            "defaults": {
              "unit": "short"
            },
            "overrides": []
          },
          "options": {}
        }
      ]
    }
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
      access:
        groups:
          platform:
          - claims:
              groups: /platform
            issuer: corp
          team-a:
          - claims:
              groups: /team-a
            issuer: corp
          team-b:
          - claims:
              groups: /team-b
            issuer: corp
        immutable:
        - repos:
          - team-a/**
          - team-b/**
          tags:
          - v*
        issuers:
          corp:
            audience: trow
            login:
              console: https://registry.example.com/ui/
            url: https://sso.example.com/realms/corp
        rules:
        - cluster:
          - admin
          who:
          - group:platform
        - can:
          - manage
          repos:
          - team-a/**
          who:
          - group:team-a
        - can:
          - manage
          repos:
          - team-b/**
          who:
          - group:team-b
        - can:
          - push
          repos:
          - team-a/**
          who:
          - robot+team-a-ci
        - can:
          - pull
          repos:
          - f/**
          who:
          - anyone
        - can:
          - pull
          repos:
          - f/**
          who:
          - group:team-a
          - group:team-b
          - robot+team-a-ci
        - can:
          - pull
          repos:
          - f/**
          - team-a/**
          - team-b/**
          who:
          - robot+nodes
        version: 1
      image:
        allow:
        - image: registry.example.com/**
        - image: registry.k8s.io/**
        - image: docker.io/library/*
        default: deny
        forbidTags:
        - latest
        mode: warn
        version: 1
        vulnerabilities:
          grace: 14d
          severity: critical
          unscanned: warn
      pins: []
      retention:
        delete:
        - repos:
          - team-a/**
          - team-b/**
          tags:
          - pr-*
          unless:
            pushed: 14d
        - repos:
          - team-a/**
          - team-b/**
          unless:
            pushed: 7d
          untagged: true
        keep:
        - tags:
          - v*
        limits:
        - repos:
          - team-a/**
          size: 50GiB
        - repos:
          - team-b/**
          size: 50GiB
        mode: plan
        version: 1
      trustRoots: []
    robots:
    - existingSecret: trow-robot-team-a-ci
      expires: "2028-01-01"
      name: team-a-ci
    - existingSecret: trow-robot-nodes
      expires: never
      name: nodes
---
# Source: trow/templates/image-policy.yaml
# This is a template because Helm never upgrades the files in `crds/`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: imagepolicies.trow.io
  # Kept on uninstall, because deleting the CRD would delete every ImagePolicy.
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
  annotations:
    helm.sh/resource-policy: keep
spec:
  group: trow.io
  scope: Namespaced
  names:
    kind: ImagePolicy
    listKind: ImagePolicyList
    plural: imagepolicies
    singular: imagepolicy
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
      additionalPrinterColumns:
        - name: Accepted
          type: string
          jsonPath: .status.conditions[?(@.type=="Accepted")].status
        - name: In force
          type: string
          jsonPath: .status.conditions[?(@.type=="InForce")].status
        - name: Revision
          type: integer
          jsonPath: .status.revision
        - name: Message
          type: string
          jsonPath: .status.conditions[?(@.type=="Accepted")].message
      schema:
        openAPIV3Schema:
          type: object
          description: ImagePolicy controls which images may run in the cluster. Trow reads only the object that has the name and namespace of its StatefulSet.
          required: [spec]
          properties:
            # The policy language, as `trow policy schema` prints it.
            spec:
              {
                "description": "Controls which images can run in a Kubernetes cluster.",
                "properties": {
                  "allow": {
                    "description": "Allowed images. The most specific matching rule applies, and deny wins a tie.",
                    "items": {
                      "description": "A rule that allows images.",
                      "properties": {
                        "attestations": {
                          "description": "Signed attestations, all of which the image must have.",
                          "items": {
                            "description": "A signed statement about the image.",
                            "properties": {
                              "signedBy": {
                                "description": "Names of keys and identities, one of which must have signed the attestation.",
                                "items": {
                                  "type": "string"
                                },
                                "minItems": 1,
                                "type": "array"
                              },
                              "type": {
                                "description": "provenance, sbom, or the URI of a predicate type.",
                                "type": "string"
                              }
                            },
                            "required": [
                              "type",
                              "signedBy"
                            ],
                            "type": "object",
                            "x-kubernetes-preserve-unknown-fields": true
                          },
                          "minItems": 1,
                          "nullable": true,
                          "type": "array"
                        },
                        "image": {
                          "description": "host/path[:tag], where * matches within a segment and ** matches any number of segments.",
                          "maxLength": 512,
                          "pattern": "^[a-z0-9._:*/-]+(:[A-Za-z0-9._*-]+)?$",
                          "type": "string"
                        },
                        "minimumReleaseAge": {
                          "description": "How old an upstream image must be, such as 3d. The most specific value applies. Default: 0s. Maximum: 21d.",
                          "type": "string"
                        },
                        "mutate": {
                          "description": "Whether these images are pinned or rewritten. Overrides the namespace's setting.",
                          "nullable": true,
                          "type": "boolean"
                        },
                        "require": {
                          "description": "Conditions that the image must meet in its registry.",
                          "items": {
                            "description": "A condition that an image must meet.",
                            "enum": [
                              "exists",
                              "replicated",
                              "resolves"
                            ],
                            "type": "string"
                          },
                          "minItems": 1,
                          "nullable": true,
                          "type": "array"
                        },
                        "requireDigest": {
                          "description": "Require a digest for these images. Overrides the top-level setting.",
                          "nullable": true,
                          "type": "boolean"
                        },
                        "signedBy": {
                          "description": "Names of keys and identities, one of which must have signed the image.",
                          "items": {
                            "type": "string"
                          },
                          "minItems": 1,
                          "nullable": true,
                          "type": "array"
                        },
                        "vulnerabilities": {
                          "description": "Limits on known vulnerabilities, or none to disable them. The most specific value applies.",
                          "x-kubernetes-preserve-unknown-fields": true
                        }
                      },
                      "required": [
                        "image"
                      ],
                      "type": "object",
                      "x-kubernetes-preserve-unknown-fields": true
                    },
                    "nullable": true,
                    "type": "array"
                  },
                  "default": {
                    "description": "Decision for images that match no rule. Default: deny.",
                    "enum": [
                      "allow",
                      "deny"
                    ],
                    "type": "string"
                  },
                  "deny": {
                    "description": "Denied images.",
                    "items": {
                      "description": "A rule that denies images.",
                      "properties": {
                        "image": {
                          "description": "host/path[:tag], where * matches within a segment and ** matches any number of segments.",
                          "maxLength": 512,
                          "pattern": "^[a-z0-9._:*/-]+(:[A-Za-z0-9._*-]+)?$",
                          "type": "string"
                        }
                      },
                      "required": [
                        "image"
                      ],
                      "type": "object",
                      "x-kubernetes-preserve-unknown-fields": true
                    },
                    "nullable": true,
                    "type": "array"
                  },
                  "forbidTags": {
                    "description": "Tag patterns that are denied, even if a rule allows the image.",
                    "items": {
                      "description": "A tag, with * as a wildcard.",
                      "pattern": "^[A-Za-z0-9._*-]+$",
                      "type": "string"
                    },
                    "nullable": true,
                    "type": "array"
                  },
                  "identities": {
                    "additionalProperties": {
                      "description": "A signer with Sigstore certificates. Requires subject, sourceRepository or both.",
                      "properties": {
                        "issuer": {
                          "description": "OIDC issuer, such as `https://token.actions.githubusercontent.com`.",
                          "type": "string"
                        },
                        "sourceRepository": {
                          "description": "Pattern for the URL of the repository that the workflow ran for.",
                          "nullable": true,
                          "type": "string"
                        },
                        "sourceRepositoryOwnerId": {
                          "description": "Permanent ID of that repository's owner.",
                          "nullable": true,
                          "type": "string"
                        },
                        "subject": {
                          "description": "Pattern for the signing workflow's URL or the signer's email address, with * and ** as wildcards.",
                          "nullable": true,
                          "type": "string"
                        },
                        "trustRoot": {
                          "description": "Name of the trust root: sigstore, github or an imported one. Default: sigstore.",
                          "nullable": true,
                          "type": "string"
                        }
                      },
                      "required": [
                        "issuer"
                      ],
                      "type": "object",
                      "x-kubernetes-preserve-unknown-fields": true
                    },
                    "description": "Keyless signers, indexed by the names used in signedBy.",
                    "nullable": true,
                    "type": "object"
                  },
                  "keys": {
                    "additionalProperties": {
                      "type": "string"
                    },
                    "description": "PEM public keys, indexed by the names used in signedBy.",
                    "nullable": true,
                    "type": "object"
                  },
                  "minimumReleaseAge": {
                    "description": "How old an upstream image must be, such as 3d. The most specific value applies. Default: 0s. Maximum: 21d.",
                    "type": "string"
                  },
                  "mode": {
                    "description": "How a denial is enforced: reject the workload (enforce), admit it with a warning (warn), or admit it and record the denial (audit). Default: enforce.",
                    "enum": [
                      "enforce",
                      "warn",
                      "audit"
                    ],
                    "type": "string"
                  },
                  "mutate": {
                    "description": "How the mutating webhook rewrites image references.",
                    "properties": {
                      "mirror": {
                        "description": "Registry host to pull upstream images through, such as trow.example.com. Empty disables this.",
                        "nullable": true,
                        "type": "string"
                      },
                      "tagToDigest": {
                        "description": "Add the digest to every tag, even if the policy does not check the content of the image. Default: false.",
                        "nullable": true,
                        "type": "boolean"
                      }
                    },
                    "type": "object",
                    "x-kubernetes-preserve-unknown-fields": true
                  },
                  "namespaces": {
                    "description": "Per-namespace overrides. The first matching entry applies.",
                    "items": {
                      "description": "Overrides for some namespaces. Each field replaces the top-level field of the same name.",
                      "properties": {
                        "allow": {
                          "description": "Allowed images. Replaces the top-level list.",
                          "items": {
                            "description": "A rule that allows images.",
                            "properties": {
                              "attestations": {
                                "description": "Signed attestations, all of which the image must have.",
                                "items": {
                                  "description": "A signed statement about the image.",
                                  "properties": {
                                    "signedBy": {
                                      "description": "Names of keys and identities, one of which must have signed the attestation.",
                                      "items": {
                                        "type": "string"
                                      },
                                      "minItems": 1,
                                      "type": "array"
                                    },
                                    "type": {
                                      "description": "provenance, sbom, or the URI of a predicate type.",
                                      "type": "string"
                                    }
                                  },
                                  "required": [
                                    "type",
                                    "signedBy"
                                  ],
                                  "type": "object",
                                  "x-kubernetes-preserve-unknown-fields": true
                                },
                                "minItems": 1,
                                "nullable": true,
                                "type": "array"
                              },
                              "image": {
                                "description": "host/path[:tag], where * matches within a segment and ** matches any number of segments.",
                                "maxLength": 512,
                                "pattern": "^[a-z0-9._:*/-]+(:[A-Za-z0-9._*-]+)?$",
                                "type": "string"
                              },
                              "minimumReleaseAge": {
                                "description": "How old an upstream image must be, such as 3d. The most specific value applies. Default: 0s. Maximum: 21d.",
                                "type": "string"
                              },
                              "mutate": {
                                "description": "Whether these images are pinned or rewritten. Overrides the namespace's setting.",
                                "nullable": true,
                                "type": "boolean"
                              },
                              "require": {
                                "description": "Conditions that the image must meet in its registry.",
                                "items": {
                                  "description": "A condition that an image must meet.",
                                  "enum": [
                                    "exists",
                                    "replicated",
                                    "resolves"
                                  ],
                                  "type": "string"
                                },
                                "minItems": 1,
                                "nullable": true,
                                "type": "array"
                              },
                              "requireDigest": {
                                "description": "Require a digest for these images. Overrides the top-level setting.",
                                "nullable": true,
                                "type": "boolean"
                              },
                              "signedBy": {
                                "description": "Names of keys and identities, one of which must have signed the image.",
                                "items": {
                                  "type": "string"
                                },
                                "minItems": 1,
                                "nullable": true,
                                "type": "array"
                              },
                              "vulnerabilities": {
                                "description": "Limits on known vulnerabilities, or none to disable them. The most specific value applies.",
                                "x-kubernetes-preserve-unknown-fields": true
                              }
                            },
                            "required": [
                              "image"
                            ],
                            "type": "object",
                            "x-kubernetes-preserve-unknown-fields": true
                          },
                          "nullable": true,
                          "type": "array"
                        },
                        "default": {
                          "description": "Decision for images that match no rule.",
                          "enum": [
                            "allow",
                            "deny"
                          ],
                          "type": "string"
                        },
                        "deny": {
                          "description": "Denied images. Replaces the top-level list.",
                          "items": {
                            "description": "A rule that denies images.",
                            "properties": {
                              "image": {
                                "description": "host/path[:tag], where * matches within a segment and ** matches any number of segments.",
                                "maxLength": 512,
                                "pattern": "^[a-z0-9._:*/-]+(:[A-Za-z0-9._*-]+)?$",
                                "type": "string"
                              }
                            },
                            "required": [
                              "image"
                            ],
                            "type": "object",
                            "x-kubernetes-preserve-unknown-fields": true
                          },
                          "nullable": true,
                          "type": "array"
                        },
                        "forbidTags": {
                          "description": "Tag patterns that are denied.",
                          "items": {
                            "description": "A tag, with * as a wildcard.",
                            "pattern": "^[A-Za-z0-9._*-]+$",
                            "type": "string"
                          },
                          "nullable": true,
                          "type": "array"
                        },
                        "match": {
                          "description": "The namespaces to match: a list of names, or a selector with names and labels.",
                          "x-kubernetes-preserve-unknown-fields": true
                        },
                        "minimumReleaseAge": {
                          "description": "How old an upstream image must be, such as 3d. The most specific value applies. Default: 0s. Maximum: 21d.",
                          "type": "string"
                        },
                        "mode": {
                          "description": "How a denial is enforced.",
                          "enum": [
                            "enforce",
                            "warn",
                            "audit"
                          ],
                          "type": "string"
                        },
                        "mutate": {
                          "description": "Whether images are pinned or rewritten in these namespaces. Default: true.",
                          "nullable": true,
                          "type": "boolean"
                        },
                        "requireDigest": {
                          "description": "Require every image reference to include a digest.",
                          "nullable": true,
                          "type": "boolean"
                        },
                        "vulnerabilities": {
                          "description": "Limits on known vulnerabilities, or none to disable them. The most specific value applies.",
                          "x-kubernetes-preserve-unknown-fields": true
                        }
                      },
                      "required": [
                        "match"
                      ],
                      "type": "object",
                      "x-kubernetes-preserve-unknown-fields": true
                    },
                    "nullable": true,
                    "type": "array"
                  },
                  "requireDigest": {
                    "description": "Require every image reference to include a digest. Default: false.",
                    "nullable": true,
                    "type": "boolean"
                  },
                  "version": {
                    "description": "Version of the policy format. Must be 1.",
                    "maximum": 1,
                    "minimum": 1,
                    "type": "integer"
                  },
                  "vulnerabilities": {
                    "description": "Limits on known vulnerabilities, or none to disable them. The most specific value applies.",
                    "x-kubernetes-preserve-unknown-fields": true
                  },
                  "vulnerabilityControllers": {
                    "description": "Kubernetes user names of operators. `vulnerabilities` does not deny them a digest that has recently run in the namespace.",
                    "items": {
                      "type": "string"
                    },
                    "nullable": true,
                    "type": "array"
                  },
                  "vulnerabilityExceptions": {
                    "description": "Vulnerabilities that some images may have for a limited time.",
                    "items": {
                      "description": "Allows a vulnerability, or all vulnerabilities of a package, in some images until a date.",
                      "properties": {
                        "id": {
                          "description": "ID of the vulnerability, such as CVE-2021-44228. Required without `package`.",
                          "nullable": true,
                          "type": "string"
                        },
                        "image": {
                          "description": "host/path[:tag], where * matches within a segment and ** matches any number of segments.",
                          "maxLength": 512,
                          "pattern": "^[a-z0-9._:*/-]+(:[A-Za-z0-9._*-]+)?$",
                          "type": "string"
                        },
                        "package": {
                          "description": "Exact name of a package, such as linux-libc-dev.",
                          "nullable": true,
                          "type": "string"
                        },
                        "reason": {
                          "description": "Why the risk is accepted.",
                          "type": "string"
                        },
                        "until": {
                          "description": "First day (UTC) without the exception, such as 2027-03-01. At most 366 days ahead.",
                          "pattern": "^[0-9]{4}-[0-9]{2}-[0-9]{2}$",
                          "type": "string"
                        }
                      },
                      "required": [
                        "image",
                        "until",
                        "reason"
                      ],
                      "type": "object",
                      "x-kubernetes-preserve-unknown-fields": true
                    },
                    "nullable": true,
                    "type": "array"
                  }
                },
                "required": [
                  "version"
                ],
                "type": "object",
                "x-kubernetes-preserve-unknown-fields": true
              }
            status:
              type: object
              description: The state of the policy, as observed by Trow.
              properties:
                observedGeneration:
                  type: integer
                  format: int64
                  description: The generation of the object that this status describes.
                revision:
                  type: integer
                  format: int64
                  description: The policy revision created from this object. Set while the policy is in force.
                conditions:
                  type: array
                  description: Accepted reports whether the policy is valid. InForce reports whether it is applied to admission requests.
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status, lastTransitionTime, reason, message]
                    properties:
                      type: { type: string }
                      status: { type: string, enum: ["True", "False", Unknown] }
                      observedGeneration: { type: integer, format: int64 }
                      lastTransitionTime: { type: string, format: date-time }
                      reason: { type: string }
                      message: { type: string }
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
# Source: trow/templates/mirror.yaml
# A terminating Pod removes its files from the host only if the DaemonSet or its namespace is being deleted.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: trow-mirror
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
rules:
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [trow-mirror]
    verbs: [get]
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: ["trow"]
    verbs: [get]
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
  # The secrets of the declared robot accounts.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: ["trow-robot-nodes","trow-robot-team-a-ci"]
    verbs: [get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
---
# Source: trow/templates/mirror.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: trow-mirror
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
  name: trow-mirror
subjects:
  - kind: ServiceAccount
    name: trow-mirror
    namespace: trow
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
  type: LoadBalancer
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: ["10.0.0.0/8","172.16.0.0/12","192.168.0.0/16"]
  trafficDistribution: PreferSameZone
  selector:
    app.kubernetes.io/name: trow
    app.kubernetes.io/instance: trow
    app.kubernetes.io/component: node
  ports:
    - name: https
      port: 443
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
# Source: trow/templates/services.yaml
# For container runtimes, which connect to their own Kubernetes node's IP address.
apiVersion: v1
kind: Service
metadata:
  name: trow-mirror
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
spec:
  type: NodePort
  trafficDistribution: PreferSameNode
  selector:
    app.kubernetes.io/name: trow
    app.kubernetes.io/instance: trow
    app.kubernetes.io/component: node
  ports:
    - name: https
      port: 5000
      targetPort: clients
      nodePort: 30500
---
# Source: trow/templates/mirror.yaml
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: trow-mirror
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
    matchLabels:
      app.kubernetes.io/name: trow
      app.kubernetes.io/instance: trow
      app.kubernetes.io/component: mirror
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 100%
  template:
    metadata:
      labels:
        app.kubernetes.io/component: mirror
        app.kubernetes.io/instance: trow
        app.kubernetes.io/name: trow
    spec:
      serviceAccountName: trow-mirror
      enableServiceLinks: false
      tolerations:
        - operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        runAsGroup: 0
        runAsUser: 0
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: node-config
          image: images.example.com/platform/trow:1.0.0
          imagePullPolicy: IfNotPresent
          args:
            - node-config
            - containerd
            - --follow
            - --daemonset=trow/trow-mirror
            - --mirror=https://registry.example.com
            - --own=registry.example.com
            - --upstream=docker.io
            - --upstream=quay.io
            - --upstream=ghcr.io
            - --upstream=registry.k8s.io
            - --upstream=gcr.io
            - --upstream=mcr.microsoft.com
            - --upstream=public.ecr.aws
            - --user=$(USERNAME)
            - --password-file=/user/password
            - --write=/machine
            - --containerd-config=/containerd/config.toml
          env:
            - name: TROW_HOST_DIR
              value: "/etc/containerd/certs.d"
            - name: MACHINE
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            - name: USERNAME
              valueFrom:
                secretKeyRef: { name: trow-robot-nodes, key: username }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            limits:
              memory: 64Mi
            requests:
              cpu: 5m
              memory: 16Mi
          volumeMounts:
            - name: machine
              mountPath: /machine
            - { name: user, mountPath: /user, readOnly: true }
            - name: containerd
              mountPath: /containerd
              readOnly: true
      volumes:
        - name: machine
          hostPath:
            path: /etc/containerd/certs.d
            type: DirectoryOrCreate
        - name: user
          secret: { secretName: trow-robot-nodes, items: [{ key: password, path: password }] }
        # Used only to warn about config_path in containerd's config.toml.
        - name: containerd
          hostPath:
            path: /etc/containerd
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
          image: images.example.com/platform/trow:1.0.0
          imagePullPolicy: IfNotPresent
          args:
            - scan
            - worker
            - --server=https://trow.trow.svc:443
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
    trow.io/declared: access,image,retention,robots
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
            [auth.sso]
              client_secret_file = "/sso/client-secret"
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
            enabled = true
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
          image: images.example.com/platform/trow:1.0.0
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
            - name: MIRROR_ACCOUNT
              valueFrom:
                secretKeyRef: { name: "trow-robot-nodes", key: username, optional: true }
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
            - name: sso
              mountPath: /sso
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
        - name: sso
          secret:
            secretName: trow-sso
            # With explicit items, a missing key delays the Pod and is reported in an event.
            items:
              - key: client-secret
                path: client-secret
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
            storage: 200Gi
---
# Source: trow/templates/backup.yaml
apiVersion: batch/v1
kind: CronJob
metadata:
  name: trow-backup
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
spec:
  schedule: "17 2 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # Exit code 4 is an incomplete backup: the cluster has lost blobs or platforms, which a retry cannot change.
      podFailurePolicy:
        rules:
          - action: FailJob
            onExitCodes:
              operator: In
              values: [4]
      activeDeadlineSeconds: 72000
      template:
        metadata:
          # These labels must not match the Services or the PodDisruptionBudget.
          labels:
            app.kubernetes.io/component: backup
            app.kubernetes.io/instance: trow
            app.kubernetes.io/name: trow
        spec:
          # Each attempt keeps its log.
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
            - name: backup
              image: images.example.com/platform/trow:1.0.0
              imagePullPolicy: IfNotPresent
              args: ["backup","s3://backups/trow","--keep=7"]
              env:
                - name: TROW_SERVER
                  value: https://trow.trow.svc:443
                - name: TROW_TOKEN_FILE
                  value: /cluster/admin.token
                - name: TROW_CA_FILE
                  value: /tls/tls.crt
                - name: TROW_TLS_SERVER_NAME
                  value: registry.example.com
                - name: TMPDIR
                  value: /scratch
                - name: "AWS_ENDPOINT_URL"
                  value: "https://s3.example.com"
                - name: "AWS_REGION"
                  value: "eu-west-1"
              envFrom:
                - secretRef:
                    name: "trow-backup-s3"
              terminationMessagePolicy: FallbackToLogsOnError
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
                  memory: 128Mi
              volumeMounts:
                - name: scratch
                  mountPath: /scratch
                - name: cluster
                  mountPath: /cluster
                  readOnly: true
                - name: tls
                  mountPath: /tls
                  readOnly: true
          volumes:
            - name: scratch
              emptyDir: {}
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
# Source: trow/templates/backup.yaml
# A template for manually created restore Jobs.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: trow-restore
  namespace: trow
  labels:
    app.kubernetes.io/instance: trow
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: trow
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: trow-1.0.0
    trow.io/namespace: trow
spec:
  suspend: true
  # 31 February: the CronJob never runs, even if it is resumed.
  schedule: "0 0 31 2 *"
  jobTemplate:
    spec:
      # Do not retry, so that the operator sees the first error.
      backoffLimit: 0
      template:
        metadata:
          # These labels must not match the Services or the PodDisruptionBudget.
          labels:
            app.kubernetes.io/component: restore
            app.kubernetes.io/instance: trow
            app.kubernetes.io/name: trow
        spec:
          # Each attempt keeps its log.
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
            - name: restore
              image: images.example.com/platform/trow:1.0.0
              imagePullPolicy: IfNotPresent
              args: ["restore","s3://backups/trow"]
              env:
                - name: TROW_SERVER
                  value: https://trow-0.trow-peers.trow.svc:5000
                - name: TROW_TOKEN_FILE
                  value: /cluster/admin.token
                - name: TROW_CA_FILE
                  value: /tls/tls.crt
                - name: TROW_TLS_SERVER_NAME
                  value: registry.example.com
                - name: TMPDIR
                  value: /scratch
                - name: "AWS_ENDPOINT_URL"
                  value: "https://s3.example.com"
                - name: "AWS_REGION"
                  value: "eu-west-1"
              envFrom:
                - secretRef:
                    name: "trow-backup-s3"
              terminationMessagePolicy: FallbackToLogsOnError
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
                  memory: 128Mi
              volumeMounts:
                - name: scratch
                  mountPath: /scratch
                - name: cluster
                  mountPath: /cluster
                  readOnly: true
                - name: tls
                  mountPath: /tls
                  readOnly: true
          volumes:
            - name: scratch
              emptyDir: {}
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
# Source: trow/templates/metrics.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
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
  # Prometheus alerting rules for Trow. Add this file to `rule_files`.
  #
  # The `instance` label identifies a node, and the `namespace` label a cluster.
  # Outside Kubernetes, add a `namespace` label if one Prometheus scrapes several clusters.
  #
  # Each `runbook_url` points to the manual in the Debian package. Replace it if you publish the manual on a web server.
  groups:
    - name: trow
      rules:
        - alert: TrowNotScraped
          expr: up{job="trow"} == 0 or absent(up{job="trow"})
          for: 2m
          labels:
            severity: critical
          annotations:
            summary: "Prometheus cannot scrape Trow {{ $labels.instance }}"
            description: >-
              Check that the node is running, and that `ops.listen` and the firewall allow Prometheus to connect.
              While no node is scraped, no other Trow alert can fire.
            runbook: docs/troubleshooting/alerts.md#trownotscraped

        - alert: TrowNoQuorum
          expr: trow_raft_quorum == 0
          for: 30s
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} has no quorum"
            description: >-
              The node rejects writes and may serve stale tags. Pulls by digest still work.
              Run `trow cluster status` on it to find the unreachable nodes, then start them or fix the network.
            runbook: docs/troubleshooting/alerts.md#trownoquorum

        - alert: TrowNodeDown
          expr: max by (namespace) (trow_members{state="down"}) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} Trow node(s) are unreachable"
            description: >-
              Run `trow cluster status` to identify the nodes, and restart them.
              Remove a node only if its disk is permanently lost, because it may store the last replica of a blob.
            runbook: docs/troubleshooting/alerts.md#trownodedown

        - alert: TrowLostBlobs
          expr: max by (namespace) (trow_lost_blobs) > 0
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} blob(s) have no intact replica"
            description: >-
              Run `trow lost list` to find the images that cannot be pulled.
              Start a node that still stores the blobs, or run `trow lost repair BACKUP_DIR`.
            runbook: docs/troubleshooting/alerts.md#trowlostblobs

        - alert: TrowNodeProblem
          expr: trow_node_problem > 0
          for: 2m
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} reports a problem: {{ $labels.kind }}"
            description: >-
              The node needs operator attention. Run `trow cluster status` for details and the recommended fix.
            runbook: docs/troubleshooting/alerts.md#trownodeproblem

        - alert: TrowNodeWarning
          # One failed request is reported for up to 15 minutes. The Kubernetes API has its own alert.
          expr: trow_node_warning{kind!="kubernetes_unreachable"} > 0
          for: 20m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} reports a warning: {{ $labels.kind }}"
            description: >-
              The node cannot use something that it depends on. Run `trow cluster status` for the cause and the recommended fix.
            runbook: docs/troubleshooting/alerts.md#trownodewarning

        - alert: TrowBackupOverdue
          # For nightly backups. It cannot fire before the first successful one.
          expr: time() - max by (namespace) (trow_backup_last_success_timestamp_seconds > 0) > 36 * 3600
          labels:
            severity: warning
          annotations:
            summary: "The last complete Trow backup is {{ $value | humanizeDuration }} old"
            description: >-
              Check the output of the last `trow backup`, or the backup Job's log on Kubernetes.
              Exit code 4 means that the backup is incomplete because of lost blobs. Run `trow lost list`.
            runbook: docs/troubleshooting/alerts.md#trowbackupoverdue

        - alert: TrowUnderReplicated
          expr: sum by (namespace) (trow_under_replicated_blobs) > 0
          for: 20m
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} blob replica(s) are missing"
            description: >-
              Blobs have been under-replicated for 20 minutes. Check `trow cluster status` for full disks.
              If trow_repair_bytes_total is increasing, repair is making progress, and you can raise `repair.rate`.
            runbook: docs/troubleshooting/alerts.md#trowunderreplicated

        - alert: TrowDamagedBlobs
          expr: increase(trow_damaged_blobs_total[1h]) > 0
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} found corrupt blobs"
            description: >-
              Trow quarantines corrupt files and fetches intact replicas from other nodes.
              If the alert recurs, replace the disk.
            runbook: docs/troubleshooting/alerts.md#trowdamagedblobs

        - alert: TrowWrongMetadata
          expr: trow_scrub_state_wrong > 0
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} has corrupt or inconsistent metadata"
            description: >-
              The scrub could not repair the metadata automatically.
              Run `trow cluster status` to see whether to start other nodes or replace this one.
            runbook: docs/troubleshooting/alerts.md#trowwrongmetadata

        - alert: TrowDiskNearlyFull
          # The cache counts as free space, because it is evicted when space is needed.
          expr: (trow_disk_bytes{kind="free"} + ignoring(kind) trow_cache_bytes) / ignoring(kind) trow_disk_bytes{kind="total"} < 0.1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk space left"
            description: >-
              Pushes can fail with HTTP 507 when the disk is full.
              Free up space, expand the disk or add a node.
            runbook: docs/troubleshooting/alerts.md#trowdisknearlyfull

        - alert: TrowUploadsNearLimit
          expr: trow_uploads_used_ratio > 0.8
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its upload limit"
            description: >-
              At the limit, new uploads are rejected with HTTP 429.
              Raise `uploads.max_sessions` and `uploads.max_bytes`, or lower `uploads.expiry` if clients abandon uploads.
            runbook: docs/troubleshooting/alerts.md#trowuploadsnearlimit

        - alert: TrowServerErrors
          expr: >-
            sum by (instance) (rate(trow_http_requests_total{code=~"5.."}[5m]))
            / sum by (instance) (rate(trow_http_requests_total[5m])) > 0.01
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of requests with HTTP 5xx"
            description: >-
              Search the node's log for status=5, then for the request_id of a failed request.
              503 usually means too few reachable nodes, 507 a full disk, and 500 an internal error.
            runbook: docs/troubleshooting/alerts.md#trowservererrors

        - alert: TrowFsyncSlow
          expr: histogram_quantile(0.99, sum by (instance, le) (rate(trow_raft_log_fsync_seconds_bucket[5m]))) > 0.1
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} has a p99 fsync latency of {{ $value | humanizeDuration }}"
            description: >-
              Every write waits for an fsync on a majority of the voters.
              Move the data directory to a faster or dedicated disk, or reduce other I/O on it.
            runbook: docs/troubleshooting/alerts.md#trowfsyncslow

        - alert: TrowElections
          expr: increase(trow_raft_elections_total[15m]) > 3
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes in 15 minutes"
            description: >-
              Check for restarts, slow disks, CPU overload and packet loss.
              On high-latency networks, raise `raft.heartbeat` and `raft.election`.
            runbook: docs/troubleshooting/alerts.md#trowelections

        - alert: TrowCertificateExpires
          expr: trow_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          labels:
            severity: warning
          annotations:
            summary: "The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
            description: >-
              Replace the files in `server.tls.cert` and `server.tls.key`. Trow reloads them without a restart.
            runbook: docs/troubleshooting/alerts.md#trowcertificateexpires

        - alert: TrowWebhookCertificateExpires
          expr: trow_webhook_certificate_expiry_timestamp_seconds - time() < 14 * 86400 or trow_webhook_ca_expiry_timestamp_seconds - time() < 45 * 86400
          labels:
            severity: warning
          annotations:
            summary: "The webhook certificate or CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
            description: >-
              If the CA is expiring, make sure that caBundle contains the output of `trow webhook ca`.
              If a certificate that you provided is expiring, replace it. Otherwise, check the node's log for renewal errors.
            runbook: docs/troubleshooting/alerts.md#trowwebhookcertificateexpires

        - alert: TrowRobotExpires
          expr: max by (namespace, robot) (trow_robot_expiry_timestamp_seconds) - time() < 14 * 86400
          labels:
            severity: warning
          annotations:
            summary: "The secret of robot account {{ $labels.robot }} expires within 14 days or has expired"
            description: >-
              Run `trow robot rotate NAME` and update the clients within a day.
              If the account is unused, run `trow robot delete NAME`. For a declared account, change its secret and `expires` instead.
            runbook: docs/troubleshooting/alerts.md#trowrobotexpires

        - alert: TrowScopedRobotExpires
          expr: max by (namespace, robot) (trow_scoped_robot_expiry_timestamp_seconds) - time() < 14 * 86400
          labels:
            severity: warning
          annotations:
            summary: "The secret of scoped robot account {{ $labels.robot }} expires within 14 days"
            description: >-
              Ask the account's team to run `trow robot rotate NAME` and update the pull secret, or to delete the account.
            runbook: docs/troubleshooting/alerts.md#trowscopedrobotexpires

        - alert: TrowRobotSecretExposed
          expr: max by (namespace) (trow_robot_secrets_exposed) > 0
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: "A user who has lost access knows a working secret of {{ $value }} robot accounts"
            description: >-
              Run `trow robot list` to find the accounts.
              Replace each secret with `trow robot rotate NAME --overlap 0s`, and update its clients.
            runbook: docs/troubleshooting/alerts.md#trowrobotsecretexposed

        - alert: TrowSsoRechecksFailing
          expr: max by (namespace) (trow_sso_rechecks_failing) > 0
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: "Rechecks of {{ $value }} single sign-on users have been failing for 30 minutes"
            description: >-
              Users who are disabled at the provider keep their access, and all others lose it after `auth.sso.grace`.
              Run `trow cluster status` for the cause, and check the provider and the client secret.
            runbook: docs/troubleshooting/alerts.md#trowssorechecksfailing

        - alert: TrowSsoUsersSuspended
          expr: max by (namespace) (trow_sso_users_mass_suspended) > 0
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} single sign-on users were suspended together"
            description: >-
              Their sessions and personal access tokens have stopped, probably because of a mistake or an outage at the provider.
              Run `trow audit --type sso.changed` for the cause.
            runbook: docs/troubleshooting/alerts.md#trowssouserssuspended

        - alert: TrowKubernetesSilent
          # The metric is 0 while the API is reachable.
          expr: trow_kubernetes_silent_since_timestamp_seconds > 0 and time() - trow_kubernetes_silent_since_timestamp_seconds > 600
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} has been unable to reach the Kubernetes API for 10 minutes"
            description: >-
              Pulls and admission continue, but scaling, PodDisruptionBudget updates and ImagePolicy changes are delayed.
              Check the node's log, the API server, and any NetworkPolicy that restricts egress from Trow's Pods.
            runbook: docs/troubleshooting/alerts.md#trowkubernetessilent

        - alert: TrowDeclarationFailed
          # During a rolling upgrade, a declaration can fail until every node has the new version and settings.
          expr: max by (namespace) (trow_declaration_failed) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "Trow has failed to apply the policies and robot accounts in its Helm values for 15 minutes"
            description: >-
              The previous state is still in force, and a new cluster may accept only the admin token.
              Run `trow cluster status` for the cause, then correct the values or the Secret that it names.
            runbook: docs/troubleshooting/alerts.md#trowdeclarationfailed

        - alert: TrowPolicyOverridden
          expr: max by (namespace) (trow_declaration_overridden_policies) > 0
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} declared policies have been overridden with the admin token for an hour"
            description: >-
              The policies in force differ from the Helm values. Run `trow cluster status` to list them.
              Add the emergency change to the values, or set the declared policy again with `--override`.
            runbook: docs/troubleshooting/alerts.md#trowpolicyoverridden

        - alert: TrowPeerCertificateNotRenewed
          expr: trow_peer_certificate_expiry_timestamp_seconds - time() < 20 * 86400
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} failed to renew its peer certificate"
            description: >-
              The certificate is normally renewed a month before it expires. Check the node's log for the cause.
              Restarting the node issues a new certificate.
            runbook: docs/troubleshooting/alerts.md#trowpeercertificatenotrenewed

        - alert: TrowReplicationLagging
          expr: trow_replication_lag_seconds > trow_replication_max_lag_seconds
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: "The replication rule {{ $labels.rule }} has not caught up with its source within max_lag"
            description: >-
              Run `trow replication status` for the progress, and for the cause if the rule is stalled.
              This is expected during the first copy of a large registry.
            runbook: docs/troubleshooting/alerts.md#trowreplicationlagging

        - alert: TrowReplicationFailing
          expr: trow_replication_queue{state="failed"} > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: "The replication rule {{ $labels.rule }} has failed to copy {{ $value }} images or repositories"
            description: >-
              Run `trow replication status RULE` for the reasons. Other images are still copied.
              After you fix the cause, run `trow replication run RULE` to retry immediately.
            runbook: docs/troubleshooting/alerts.md#trowreplicationfailing

        - alert: TrowReplicationHeld
          expr: trow_replication_rule_held == 1
          labels:
            severity: warning
          annotations:
            summary: "The replication rule {{ $labels.rule }} is held and waits for approval"
            description: >-
              The rule copies nothing until you run `trow replication approve RULE`.
              If this cluster should not copy from the source, remove the rule.
            runbook: docs/troubleshooting/alerts.md#trowreplicationheld

        - alert: TrowScanWorkerDown
          # Fires 45 minutes after the last contact. The metric is 0 until a worker connects, so `for` also covers the setup.
          expr: time() - max by (namespace) (trow_scan_worker_timestamp_seconds) > 15 * 60
          for: 30m
          labels:
            severity: warning
          annotations:
            summary: "The Trow scan worker has not connected for 45 minutes, or has never connected"
            description: >-
              New images are not scanned, and existing results are not updated. Run `trow scan status` and check the worker's log.
              Unless the Helm chart runs it with `kubernetes.enabled`, the access policy must grant the worker `cluster: [scan]`.
            runbook: docs/troubleshooting/alerts.md#trowscanworkerdown

        - alert: TrowScanDatabaseStale
          # The metric is 0 until the worker has a database, so `for` allows time for the first download.
          expr: time() - max by (namespace) (trow_scan_database_timestamp_seconds) > 3 * 86400
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: "The vulnerability database is missing or more than 3 days old"
            description: >-
              Scans miss recently published vulnerabilities. Run `trow scan status` for the worker's last error.
              Check that Trow can pull `scan.database` from its upstream registry. In an air gap, import a newer database.
            runbook: docs/troubleshooting/alerts.md#trowscandatabasestale

        - alert: TrowImagesInUseNotCached
          # The second condition excludes clusters that do not pull their images through Trow.
          expr: >-
            sum by (namespace) (trow_cache_images_in_use{state!="complete"}) > 0
            and on (namespace) max by (namespace) (max_over_time(trow_cache_images_in_use{state="complete"}[7d])) > 0
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} upstream images in use may not be available during an outage"
            description: >-
              A new Kubernetes node could not start their Pods while the upstream registry is down. Run `trow cache check`
              to list them, and `trow warm --running` to fetch them.
            runbook: docs/troubleshooting/alerts.md#trowimagesinusenotcached

        - alert: TrowTrustRootStale
          expr: max by (namespace, root) (trow_trust_root_age_seconds) > 90 * 86400
          for: 1h
          labels:
            severity: warning
          annotations:
            summary: "The trust root {{ $labels.root }} is more than 90 days old"
            description: >-
              It stays valid, but may not verify new keyless signatures. Run `trow trust-root refresh` to see why it is not
              updated. In an air gap, import a current one.
            runbook: docs/troubleshooting/alerts.md#trowtrustrootstale
---
# Source: trow/templates/metrics.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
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
  selector:
    matchLabels:
      app.kubernetes.io/name: trow
      app.kubernetes.io/instance: trow
      app.kubernetes.io/component: node
  endpoints:
    - port: metrics
      relabelings:
        # The alert rules and the dashboard expect these labels.
        - targetLabel: job
          replacement: trow
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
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
      image: images.example.com/platform/trow:1.0.0
      imagePullPolicy: IfNotPresent
      args: [cluster, wait, --for, healthy, --timeout, 2m]
      env:
        - name: TROW_SERVER
          value: https://trow.trow.svc:443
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
        trow.io/declaration: |
          version: 1
          policies:
            access:
              groups:
                platform:
                - claims:
                    groups: /platform
                  issuer: corp
                team-a:
                - claims:
                    groups: /team-a
                  issuer: corp
                team-b:
                - claims:
                    groups: /team-b
                  issuer: corp
              immutable:
              - repos:
                - team-a/**
                - team-b/**
                tags:
                - v*
              issuers:
                corp:
                  audience: trow
                  login:
                    console: https://registry.example.com/ui/
                  url: https://sso.example.com/realms/corp
              rules:
              - cluster:
                - admin
                who:
                - group:platform
              - can:
                - manage
                repos:
                - team-a/**
                who:
                - group:team-a
              - can:
                - manage
                repos:
                - team-b/**
                who:
                - group:team-b
              - can:
                - push
                repos:
                - team-a/**
                who:
                - robot+team-a-ci
              - can:
                - pull
                repos:
                - f/**
                who:
                - anyone
              - can:
                - pull
                repos:
                - f/**
                who:
                - group:team-a
                - group:team-b
                - robot+team-a-ci
              - can:
                - pull
                repos:
                - f/**
                - team-a/**
                - team-b/**
                who:
                - robot+nodes
              version: 1
            image:
              allow:
              - image: registry.example.com/**
              - image: registry.k8s.io/**
              - image: docker.io/library/*
              default: deny
              forbidTags:
              - latest
              mode: warn
              version: 1
              vulnerabilities:
                grace: 14d
                severity: critical
                unscanned: warn
            pins: []
            retention:
              delete:
              - repos:
                - team-a/**
                - team-b/**
                tags:
                - pr-*
                unless:
                  pushed: 14d
              - repos:
                - team-a/**
                - team-b/**
                unless:
                  pushed: 7d
                untagged: true
              keep:
              - tags:
                - v*
              limits:
              - repos:
                - team-a/**
                size: 50GiB
              - repos:
                - team-b/**
                size: 50GiB
              mode: plan
              version: 1
            trustRoots: []
          robots:
          - existingSecret: trow-robot-team-a-ci
            expires: "2028-01-01"
            name: team-a-ci
          - existingSecret: trow-robot-nodes
            expires: never
            name: nodes
        trow.io/htpasswd: ""
        trow.io/webhooks.yaml: 'validating: []'
        trow.io/settings: |
          [auth]
            anonymous_pull = true
            htpasswd = "/config/htpasswd"
            [auth.sso]
              client_secret_file = "/sso/client-secret"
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
            enabled = true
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
          image: images.example.com/platform/trow:1.0.0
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
            - name: sso
              mountPath: /sso
              readOnly: true
            - name: tls
              mountPath: /tls
              readOnly: true
        - name: declaration
          image: images.example.com/platform/trow:1.0.0
          imagePullPolicy: IfNotPresent
          args: [apply, --check, --source=chart, /declaration/declaration.yaml]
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
            - name: trow-declaration
              mountPath: /declaration
              readOnly: true
      volumes:
        - name: trow-declaration
          downwardAPI:
            items:
              - path: declaration.yaml
                fieldRef:
                  fieldPath: metadata.annotations['trow.io/declaration']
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
        - name: sso
          secret:
            secretName: trow-sso
            # With explicit items, a missing key delays the Pod and is reported in an event.
            items:
              - key: client-secret
                path: client-secret
        - name: tls
          secret:
            secretName: trow-tls
            # With explicit items, a missing key delays the Pod and is reported in an event.
            items:
              - key: tls.crt
                path: tls.crt
              - key: tls.key
                path: tls.key
