{{- if .Values.crds.install }}
# This is a template because Helm never upgrades the files in `crds/`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: imagepolicies.trow.io
  # Kept on uninstall, because deleting the CRD would delete every ImagePolicy.
  {{- include "trow.metadata" (dict "root" . "annotations" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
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
              {{- .Files.Get "files/policy.json" | trim | nindent 14 }}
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
{{- end }}
