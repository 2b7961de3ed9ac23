{{/*
What Kubernetes asks Trow about. The leader writes these lists into the two webhook configurations, with `caBundle` added,
while a policy is in force, and empties them when there is none.
*/}}
{{- define "trow.webhooks" -}}
validating:
  - name: pods.trow.io
    {{- include "trow.webhook" (dict "root" . "path" "/validate-image") | nindent 4 }}
    # A real review may record that an image is signed.
    sideEffects: NoneOnDryRun
    failurePolicy: {{ .Values.webhook.failurePolicy }}
    {{- include "trow.podRules" . | nindent 4 }}
  # Provides early feedback on workloads. Their Pods are validated too, but only warned about for `vulnerabilities`.
  - name: templates.trow.io
    {{- include "trow.webhook" (dict "root" . "path" "/validate-image") | nindent 4 }}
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
    {{- include "trow.webhook" (dict "root" . "path" (ternary "/mutate-image" "/pin-image" (not (not .Values.webhook.mutate)))) | nindent 4 }}
    sideEffects: None
    # The validating webhook checks the result.
    failurePolicy: Ignore
    reinvocationPolicy: IfNeeded
    {{- include "trow.podRules" . | nindent 4 }}
{{- end }}

{{- define "trow.webhook" -}}
admissionReviewVersions: [v1]
matchPolicy: Equivalent
timeoutSeconds: {{ .root.Values.webhook.timeoutSeconds }}
clientConfig:
  service:
    name: {{ include "trow.name" .root }}-webhook
    namespace: {{ .root.Release.Namespace }}
    path: {{ .path }}
    port: 443
namespaceSelector:
  matchExpressions:
    # Trow's own Pods must be able to start while the webhook is down.
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values: {{ concat (list .root.Release.Namespace .root.Values.mirror.namespace) .root.Values.webhook.exemptNamespaces | compact | uniq | toJson }}
{{- end }}

{{/* Updates that change no image go on while Trow is down: labels, finalizers, the end of Jobs. */}}
{{- define "trow.podRules" -}}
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
{{- end }}
