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

    [server]
      hostnames = ["trow.internal", "registry.example.com"]
      listen = "0.0.0.0:5000"
      stop_within = "10m"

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
        matchImages: ["trow.internal","registry.example.com"]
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
    release: monitoring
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
          [server]
            hostnames = ["trow.internal", "registry.example.com"]
            listen = "0.0.0.0:5000"
            stop_within = "10m"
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
# Source: trow/templates/ingress.yaml
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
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
  parentRefs:
    - name: public
      namespace: gateways
  hostnames: ["registry.example.com"]
  rules:
    - backendRefs:
        - name: trow
          port: 5000
      # Disable the timeout, because large layers can take a long time.
      timeouts:
        request: 0s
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
    release: monitoring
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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trownotscraped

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trownoquorum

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trownodedown

        - alert: TrowLostBlobs
          expr: max by (namespace) (trow_lost_blobs) > 0
          labels:
            severity: critical
          annotations:
            summary: "{{ $value }} blob(s) have no intact replica"
            description: >-
              Run `trow lost list` to find the images that cannot be pulled.
              Start a node that still stores the blobs, or run `trow lost repair BACKUP_DIR`.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowlostblobs

        - alert: TrowNodeProblem
          expr: trow_node_problem > 0
          for: 2m
          labels:
            severity: critical
          annotations:
            summary: "{{ $labels.instance }} reports a problem: {{ $labels.kind }}"
            description: >-
              The node needs operator attention. Run `trow cluster status` for details and the recommended fix.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trownodeproblem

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trownodewarning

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowbackupoverdue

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowunderreplicated

        - alert: TrowDamagedBlobs
          expr: increase(trow_damaged_blobs_total[1h]) > 0
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} found corrupt blobs"
            description: >-
              Trow quarantines corrupt files and fetches intact replicas from other nodes.
              If the alert recurs, replace the disk.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowdamagedblobs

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowwrongmetadata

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowdisknearlyfull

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowuploadsnearlimit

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowservererrors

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowfsyncslow

        - alert: TrowElections
          expr: increase(trow_raft_elections_total[15m]) > 3
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes in 15 minutes"
            description: >-
              Check for restarts, slow disks, CPU overload and packet loss.
              On high-latency networks, raise `raft.heartbeat` and `raft.election`.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowelections

        - alert: TrowCertificateExpires
          expr: trow_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          labels:
            severity: warning
          annotations:
            summary: "The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
            description: >-
              Replace the files in `server.tls.cert` and `server.tls.key`. Trow reloads them without a restart.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowcertificateexpires

        - alert: TrowWebhookCertificateExpires
          expr: trow_webhook_certificate_expiry_timestamp_seconds - time() < 14 * 86400 or trow_webhook_ca_expiry_timestamp_seconds - time() < 45 * 86400
          labels:
            severity: warning
          annotations:
            summary: "The webhook certificate or CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
            description: >-
              If the CA is expiring, make sure that caBundle contains the output of `trow webhook ca`.
              If a certificate that you provided is expiring, replace it. Otherwise, check the node's log for renewal errors.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowwebhookcertificateexpires

        - alert: TrowRobotExpires
          expr: max by (namespace, robot) (trow_robot_expiry_timestamp_seconds) - time() < 14 * 86400
          labels:
            severity: warning
          annotations:
            summary: "The secret of robot account {{ $labels.robot }} expires within 14 days or has expired"
            description: >-
              Run `trow robot rotate NAME` and update the clients within a day.
              If the account is unused, run `trow robot delete NAME`. For a declared account, change its secret and `expires` instead.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowrobotexpires

        - alert: TrowScopedRobotExpires
          expr: max by (namespace, robot) (trow_scoped_robot_expiry_timestamp_seconds) - time() < 14 * 86400
          labels:
            severity: warning
          annotations:
            summary: "The secret of scoped robot account {{ $labels.robot }} expires within 14 days"
            description: >-
              Ask the account's team to run `trow robot rotate NAME` and update the pull secret, or to delete the account.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowscopedrobotexpires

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowrobotsecretexposed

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowssorechecksfailing

        - alert: TrowSsoUsersSuspended
          expr: max by (namespace) (trow_sso_users_mass_suspended) > 0
          labels:
            severity: warning
          annotations:
            summary: "{{ $value }} single sign-on users were suspended together"
            description: >-
              Their sessions and personal access tokens have stopped, probably because of a mistake or an outage at the provider.
              Run `trow audit --type sso.changed` for the cause.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowssouserssuspended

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowkubernetessilent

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowdeclarationfailed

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowpolicyoverridden

        - alert: TrowPeerCertificateNotRenewed
          expr: trow_peer_certificate_expiry_timestamp_seconds - time() < 20 * 86400
          labels:
            severity: warning
          annotations:
            summary: "{{ $labels.instance }} failed to renew its peer certificate"
            description: >-
              The certificate is normally renewed a month before it expires. Check the node's log for the cause.
              Restarting the node issues a new certificate.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowpeercertificatenotrenewed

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowreplicationlagging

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowreplicationfailing

        - alert: TrowReplicationHeld
          expr: trow_replication_rule_held == 1
          labels:
            severity: warning
          annotations:
            summary: "The replication rule {{ $labels.rule }} is held and waits for approval"
            description: >-
              The rule copies nothing until you run `trow replication approve RULE`.
              If this cluster should not copy from the source, remove the rule.
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowreplicationheld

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowscanworkerdown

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowscandatabasestale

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowimagesinusenotcached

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
            runbook_url: https://docs.example.com/trow/troubleshooting/alerts.html#trowtrustrootstale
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
    release: monitoring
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
        secretName: trow-cluster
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
          [server]
            hostnames = ["trow.internal", "registry.example.com"]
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
