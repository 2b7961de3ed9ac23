# An Ingress that terminates TLS.
ingress:
  enabled: true
  className: nginx
  host: registry.example.com
  extraHosts: [paris.registry.example.com]
  tlsSecret: registry-tls
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
service: { type: NodePort, port: 80, annotations: { example.com/owner: platform } }
webhook: { managed: false, failurePolicy: Ignore }
crds: { install: false }
