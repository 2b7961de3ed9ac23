# Company conventions: required labels, fixed IDs, a restricted dual-stack load balancer and additional containers.
enabled: true
global: { imagePullSecrets: [{ name: company }] }
image: { repository: registry.example.com/trow, tag: 12345678 }
zone: topology
commonLabels: { cost-center: 12345678 }
commonAnnotations: { example.com/owner: platform }
podLabels: { team: platform }
podAnnotations: { example.com/logs: true }
podSecurityContext: { runAsUser: 1000680000, runAsGroup: null, fsGroup: 1000680000 }
persistence: { labels: { tier: fast }, annotations: { example.com/snapshot: daily } }
updateStrategy: { rollingUpdate: { partition: 1 } }
service:
  type: LoadBalancer
  nodePort: 30501
  externalTrafficPolicy: Local
  loadBalancerClass: example.com/internal
  loadBalancerIP: 192.0.2.10
  loadBalancerSourceRanges: [10.0.0.0/8]
  ipFamilyPolicy: PreferDualStack
  labels: { exposed: true }
extraEnvFrom: [{ secretRef: { name: proxy } }]
extraVolumes: [{ name: helpers, emptyDir: {} }]
extraVolumeMounts: [{ name: helpers, mountPath: /helpers, readOnly: true }]
extraInitContainers:
  - name: helpers
    image: registry.example.com/helpers:1
    command: [cp, /usr/bin/docker-credential-ecr-login, /helpers/]
    volumeMounts: [{ name: helpers, mountPath: /helpers }]
    securityContext: &restricted { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
extraContainers: [{ name: agent, image: "registry.example.com/agent:1", securityContext: *restricted }]
extraObjects:
  - { apiVersion: v1, kind: ConfigMap, metadata: { name: owner }, data: { team: platform } }
crds: { install: false }
