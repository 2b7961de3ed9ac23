# Gateway API and Prometheus Operator resources.
httpRoute: { enabled: true, parentRefs: [{ name: public, namespace: gateways }], hostnames: [registry.example.com] }
metrics: { serviceMonitor: true, rules: true, runbookUrl: "https://docs.example.com/trow/troubleshooting/alerts.html", dashboard: true, labels: { release: monitoring } }
crds: { install: false }
