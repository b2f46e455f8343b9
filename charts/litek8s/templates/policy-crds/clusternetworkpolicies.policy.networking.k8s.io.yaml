{{- if include "litek8s.installsPolicyCrd" (dict "root" . "name" "clusternetworkpolicies.policy.networking.k8s.io") }}
# The kind is that of kubernetes-sigs/network-policy-api v0.2.0: the fields of its standard channel, and `nodes`.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clusternetworkpolicies.policy.networking.k8s.io
  annotations:
    {{- if .Values.crds.keep }}
    helm.sh/resource-policy: keep
    {{- end }}
    api-approved.kubernetes.io: https://github.com/kubernetes-sigs/network-policy-api/pull/347
  labels:
    app.kubernetes.io/part-of: netwrangler
spec:
  group: policy.networking.k8s.io
  scope: Cluster
  names:
    kind: ClusterNetworkPolicy
    listKind: ClusterNetworkPolicyList
    plural: clusternetworkpolicies
    singular: clusternetworkpolicy
    shortNames: [cnp]
  versions:
  - name: v1alpha2
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - {name: Tier, type: string, jsonPath: .spec.tier}
    - {name: Priority, type: string, jsonPath: .spec.priority}
    - {name: Status, type: string, jsonPath: '.status.conditions[?(@.type=="Enforced")].message'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: Rules of the cluster's administrator, evaluated before or after the NetworkPolicies of a namespace.
        required: [metadata, spec]
        properties:
          apiVersion: {type: string}
          kind: {type: string}
          metadata: {type: object}
          spec:
            type: object
            required: [tier, priority, subject]
            properties:
              tier:
                type: string
                description: Admin is evaluated before NetworkPolicies, Baseline for pods that none isolates.
                enum: [Admin, Baseline]
              priority:
                type: integer
                format: int32
                description: The rank in the tier, lowest first. Policies of equal priority are ordered by name.
                minimum: 0
                maximum: 1000
              subject:
                type: object
                description: The pods it applies to, by exactly one field. Pods with hostNetwork are never selected.
                minProperties: 1
                maxProperties: 1
                properties:
                  namespaces: &namespaces
                    type: object
                    description: All pods of the namespaces with these labels.
                    x-kubernetes-map-type: atomic
                    properties: &selector
                      matchLabels:
                        type: object
                        description: Labels that must have exactly these values.
                        additionalProperties: {type: string}
                      matchExpressions:
                        type: array
                        description: Further requirements, all of which must hold.
                        x-kubernetes-list-type: atomic
                        items:
                          type: object
                          required: [key, operator]
                          properties:
                            key: {type: string, description: The label.}
                            operator:
                              type: string
                              description: How the label is compared with the values.
                              enum: [In, NotIn, Exists, DoesNotExist]
                            values:
                              type: array
                              description: At least one for In and NotIn, none for the other operators.
                              x-kubernetes-list-type: atomic
                              items: {type: string}
                  pods: &pods
                    type: object
                    description: The pods that both selectors take.
                    required: [podSelector]
                    properties:
                      namespaceSelector:
                        type: object
                        description: Selects namespaces; all if it is empty or absent.
                        x-kubernetes-map-type: atomic
                        properties: *selector
                      podSelector:
                        type: object
                        description: Selects pods in them; all if it is empty.
                        x-kubernetes-map-type: atomic
                        properties: *selector
              ingress:
                type: array
                description: Rules for connections to the subject. The first that matches decides.
                maxItems: 25
                items:
                  type: object
                  required: [action, from]
                  properties:
                    name: &name
                      type: string
                      description: A name for people.
                      maxLength: 100
                    action: &action
                      type: string
                      description: Accept and Deny are final. Pass skips the rest of the tier.
                      enum: [Accept, Deny, Pass]
                    from:
                      type: array
                      description: The sources, each with exactly one field.
                      minItems: 1
                      maxItems: 25
                      items:
                        type: object
                        minProperties: 1
                        maxProperties: 1
                        properties:
                          namespaces: *namespaces
                          pods: *pods
                    protocols: &protocols
                      type: array
                      description: The destination ports, each with exactly one field. Without them, all traffic matches.
                      minItems: 1
                      maxItems: 25
                      items:
                        type: object
                        minProperties: 1
                        maxProperties: 1
                        properties:
                          tcp: &protocol
                            type: object
                            description: Ports of this protocol.
                            minProperties: 1
                            properties:
                              destinationPort:
                                type: object
                                description: Either a number or a range.
                                minProperties: 1
                                maxProperties: 1
                                properties:
                                  number: &port {type: integer, format: int32, minimum: 1, maximum: 65535}
                                  range:
                                    type: object
                                    description: The ports from start to end, both included.
                                    required: [start, end]
                                    properties:
                                      start: *port
                                      end: *port
                                    x-kubernetes-validations:
                                    - rule: self.start < self.end
                                      message: start must be less than end; use number for one port
                          udp: *protocol
                          sctp: *protocol
                          destinationNamedPort:
                            type: string
                            description: The container port of the destination pod that has this name.
              egress:
                type: array
                description: Rules for connections from the subject. The first that matches decides.
                maxItems: 25
                items:
                  type: object
                  required: [action, to]
                  x-kubernetes-validations:
                  - rule: >-
                      !has(self.protocols) || self.protocols.all(p, !has(p.destinationNamedPort)) ||
                      self.to.all(peer, !has(peer.networks) && !has(peer.nodes) && !has(peer.domainNames))
                    message: only pods have named ports; use numbers with networks, nodes and domainNames
                  - rule: self.action == 'Accept' || self.to.all(peer, !has(peer.domainNames))
                    message: domainNames can only be accepted; follow the Accept rule with a rule that denies 0.0.0.0/0 and ::/0
                  properties:
                    name: *name
                    action: *action
                    to:
                      type: array
                      description: The destinations, each with exactly one field.
                      minItems: 1
                      maxItems: 25
                      items:
                        type: object
                        minProperties: 1
                        maxProperties: 1
                        properties:
                          namespaces: *namespaces
                          pods: *pods
                          nodes:
                            type: object
                            description: The addresses of the nodes with these labels.
                            x-kubernetes-map-type: atomic
                            properties: *selector
                          networks:
                            type: array
                            description: Networks in CIDR notation. They match the addresses of pods too.
                            minItems: 1
                            maxItems: 25
                            x-kubernetes-list-type: set
                            items:
                              type: string
                              maxLength: 43
                              x-kubernetes-validations:
                              - rule: isCIDR(self)
                                message: must be a network such as 203.0.113.0/24 or 2001:db8::/32
                          domainNames:
                            type: array
                            description: >-
                              The addresses that the pod has received from the cluster's DNS for these names. Only in an
                              Accept rule. *.example.org stands for all names below example.org, but not for example.org.
                            minItems: 1
                            maxItems: 25
                            x-kubernetes-list-type: set
                            items:
                              type: string
                              maxLength: 256
                              pattern: '^(\*\.)?([a-zA-Z0-9]([-a-zA-Z0-9_]{0,61}[a-zA-Z0-9])?\.)+[a-zA-Z0-9]([-a-zA-Z0-9_]{0,61}[a-zA-Z0-9])?\.?$'
                    protocols: *protocols
          status:
            type: object
            required: [conditions]
            properties:
              conditions:
                type: array
                description: What the implementations report, one condition for each type.
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items:
                  type: object
                  required: [type, status, lastTransitionTime, reason, message]
                  properties:
                    type: {type: string, maxLength: 316}
                    status: {type: string, enum: ["True", "False", "Unknown"]}
                    observedGeneration: {type: integer, format: int64, minimum: 0}
                    lastTransitionTime: {type: string, format: date-time}
                    reason: {type: string, minLength: 1, maxLength: 1024}
                    message: {type: string, maxLength: 32768}
{{- end }}
