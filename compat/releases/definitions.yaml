# What a fixture holds: applied first, so that objects.yaml can use it.
apiVersion: v1
kind: Namespace
metadata: {name: kept, labels: {pod-security.kubernetes.io/warn: baseline}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: kettles.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {plural: kettles, kind: Kettle}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-validations: [{rule: self.litres < 10}]
            properties:
              litres: {type: integer, default: 1}
              free: {type: object, x-kubernetes-preserve-unknown-fields: true}
              cups: {type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [name], items: {type: object, required: [name], properties: {name: {type: string}}}}
          status: {type: object, properties: {hot: {type: boolean}}}
