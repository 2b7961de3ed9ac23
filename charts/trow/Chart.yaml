apiVersion: v2
name: trow
description: A highly available OCI image registry with a pull-through cache and an admission webhook
type: application
version: 1.0.0
appVersion: 1.0.0
# Required for the preStop sleep action and webhook matchConditions.
kubeVersion: ">=1.30.0-0"
keywords: [registry, oci, docker, images, cache, mirror, admission]
