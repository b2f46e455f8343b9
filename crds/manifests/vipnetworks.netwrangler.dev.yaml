apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  labels:
    app.kubernetes.io/part-of: netwrangler
  name: vipnetworks.netwrangler.dev
spec:
  group: netwrangler.dev
  names:
    categories:
    - netwrangler
    kind: VipNetwork
    plural: vipnetworks
    shortNames:
    - vipnet
    singular: vipnetwork
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.networkCIDR
      name: CIDR
      type: string
    - jsonPath: .spec.interface
      name: Interface
      type: string
    - jsonPath: .spec.gatewayIP
      name: Gateway
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.usedAddresses
      name: Used
      type: integer
    - jsonPath: .status.freeAddresses
      name: Free
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .status.conditions[?(@.type=="Degraded")].reason
      name: Degraded
      type: string
    - jsonPath: .status.detected.networkCIDR
      name: Detected
      type: string
    - jsonPath: .spec.bgp.advertiseFrom
      name: BGP
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      priority: 1
      type: string
    name: v1
    schema:
      openAPIV3Schema:
        description: "A network that VIPs belong to: every VIP is matched to a VipNetwork by its networkCIDR."
        properties:
          spec:
            description: A network that VIPs belong to.
            properties:
              autoAssign:
                description: >-
                  If false, a Service gets an address of `pool` only if it requests that address
                  or this pool. True if unset.
                nullable: true
                type: boolean
              bgp:
                description: >-
                  Advertises each VIP to the BgpPeers as a host route, instead of announcing it
                  by ARP or neighbour advertisement.
                nullable: true
                properties:
                  advertiseFrom:
                    default: Holder
                    description: |-
                      `Holder`: only the VIP's node advertises it. `ReadyNodes`: so does every node with a ready endpoint, up to 64 in
                      all, unless the Service uses the VIP for egress.
                    enum:
                    - Holder
                    - ReadyNodes
                    type: string
                  communities:
                    description: "The communities of the routes: `64512:100`, large ones such as `4200000000:1:2`, `no-export` and `no-advertise`."
                    items:
                      maxLength: 32
                      type: string
                      x-kubernetes-validations:
                      - message: >-
                          must be two numbers up to 65535 (64512:100), three numbers up to 4294967295
                          (4200000000:1:2), no-export or no-advertise
                        rule: >-
                          self in ['no-export', 'no-advertise'] ||
                          (self.matches('^[0-9]{1,5}:[0-9]{1,5}$') && self.split(':').all(n, int(n) <= 65535)) ||
                          (self.matches('^[0-9]{1,10}(:[0-9]{1,10}){2}$') && self.split(':').all(n, int(n) <= 4294967295))
                    maxItems: 32
                    type: array
                  localPreference:
                    description: The LOCAL_PREF of the routes to peers in the nodes' own AS; 100 if unset.
                    format: int64
                    maximum: 4294967295.0
                    minimum: 1.0
                    type: integer
                  nodeGateways:
                    description: Overrides `gatewayIP` for nodes on other links, such as those of another rack.
                    items:
                      description: The router of one node.
                      properties:
                        gatewayIP:
                          description: The router on that node's interface.
                          maxLength: 45
                          minLength: 1
                          type: string
                          x-kubernetes-validations:
                          - message: must be an IPv4 or IPv6 address such as 203.0.113.254, without leading zeros
                            rule: isIP(self)
                        nodeName:
                          description: The name of the Node.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - gatewayIP
                      - nodeName
                      type: object
                    maxItems: 1024
                    type: array
                    x-kubernetes-list-map-keys:
                    - nodeName
                    x-kubernetes-list-type: map
                  peers:
                    description: >-
                      The names of the BgpPeers that get the routes; all of the network's address
                      family if unset.
                    items:
                      maxLength: 253
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                type: object
              failoverTimeoutSeconds:
                description: "How long an unreachable node keeps its VIPs before they fail over: 1 to 30 seconds, or 0.55 seconds if unset."
                format: int64
                maximum: 30.0
                minimum: 1.0
                type: integer
              gatewayIP:
                description: |-
                  The address of the network's router: within `networkCIDR`, or a link-local IPv6 address. If unset, the nodes
                  take it from their routes. With `bgp`, it is the router on `interface`, and must be outside `networkCIDR`.
                maxLength: 45
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: must be an IPv4 or IPv6 address such as 203.0.113.254, without leading zeros
                  rule: isIP(self)
              interface:
                description: |-
                  The node interface that VIPs of this network are assigned to: 1 to 15 characters. If unset, each node uses the
                  interface on which it has an address in the network.
                maxLength: 15
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: "must be a valid Linux interface name: at most 15 characters, no '/', ':' or spaces"
                  rule: self.matches('^[^/:\\s]+$') && self != '.' && self != '..'
              namespaceSelector:
                description: >-
                  Selects the namespaces whose Services may have VIPs of this network; all
                  namespaces if unset.
                nullable: true
                properties:
                  matchExpressions:
                    description: Further requirements on labels.
                    items:
                      description: One requirement on a label.
                      properties:
                        key:
                          description: The label's key.
                          maxLength: 317
                          minLength: 1
                          type: string
                        operator:
                          description: How the label is compared with `values`.
                          enum:
                          - In
                          - NotIn
                          - Exists
                          - DoesNotExist
                          type: string
                        values:
                          description: The values; none for `Exists` and `DoesNotExist`.
                          items:
                            type: string
                          maxItems: 64
                          type: array
                      required:
                      - key
                      - operator
                      type: object
                    maxItems: 64
                    type: array
                  matchLabels:
                    additionalProperties:
                      type: string
                    description: Labels that must be present with exactly these values.
                    type: object
                type: object
              networkCIDR:
                description: |-
                  The network: IPv4 or IPv6, no host bits. Several VipNetworks can have the same one if their pools do not
                  overlap. If unset, it is the network of the nodes that contains `pool`.
                maxLength: 49
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: must be a network such as 203.0.113.0/24, without leading zeros
                  rule: isCIDR(self) && !self.matches('(^|[.])0[0-9]+[./]|/0[0-9]')
                - message: has bits set after the prefix length
                  messageExpression: "'has bits set after the prefix length; did you mean %s?'.format([string(cidr(self).masked())])"
                  rule: "!isCIDR(self) || cidr(self) == cidr(self).masked()"
              nodeInterfaces:
                description: "Overrides `interface` for individual nodes: up to 1024 entries, one per node."
                items:
                  description: The interface of one node.
                  properties:
                    interface:
                      description: "The interface on that node: 1 to 15 characters."
                      maxLength: 15
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                      - message: "must be a valid Linux interface name: at most 15 characters, no '/', ':' or spaces"
                        rule: self.matches('^[^/:\\s]+$') && self != '.' && self != '..'
                    nodeName:
                      description: The name of the Node.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - interface
                  - nodeName
                  type: object
                maxItems: 1024
                type: array
                x-kubernetes-list-map-keys:
                - nodeName
                x-kubernetes-list-type: map
              nodeSelector:
                description: Selects the nodes that are attached to this network; all nodes if unset.
                nullable: true
                properties:
                  matchExpressions:
                    description: Further requirements on labels.
                    items:
                      description: One requirement on a label.
                      properties:
                        key:
                          description: The label's key.
                          maxLength: 317
                          minLength: 1
                          type: string
                        operator:
                          description: How the label is compared with `values`.
                          enum:
                          - In
                          - NotIn
                          - Exists
                          - DoesNotExist
                          type: string
                        values:
                          description: The values; none for `Exists` and `DoesNotExist`.
                          items:
                            type: string
                          maxItems: 64
                          type: array
                      required:
                      - key
                      - operator
                      type: object
                    maxItems: 64
                    type: array
                  matchLabels:
                    additionalProperties:
                      type: string
                    description: Labels that must be present with exactly these values.
                    type: object
                type: object
              pool:
                description: |-
                  The addresses that Services can request, or get if they request none: networks (`203.0.113.64/26`),
                  ranges (`203.0.113.100-203.0.113.149`) and single addresses within `networkCIDR`, up to 64. An IPv6 pool can
                  list only host parts (`::50-::59`), which follow the prefix that the router advertises. If unset, Services can
                  request any address of the network, and none is allocated.
                items:
                  maxLength: 91
                  minLength: 1
                  type: string
                  x-kubernetes-validations:
                  - message: >-
                      must be a network (203.0.113.64/26), a range (203.0.113.100-203.0.113.149) or
                      an address, without leading zeros
                    rule: >-
                      (isIP(self) || isCIDR(self) || (self.split('-').size() == 2 &&
                      self.split('-').all(a, isIP(a)))) && !self.matches('(^|[.-])0[0-9]+([./-]|$)|/0[0-9]')
                  - message: has bits set after the prefix length
                    rule: "!isCIDR(self) || cidr(self) == cidr(self).masked()"
                  - message: a range must have its lower address first
                    rule: "!self.matches('^([0-9]{1,3}[.]){3}[0-9]{1,3}-([0-9]{1,3}[.]){3}[0-9]{1,3}$') || [self.replace('-', '.').split('.')].all(b, ((int(b[0]) * 256 + int(b[1])) * 256 + int(b[2])) * 256 + int(b[3]) <= ((int(b[4]) * 256 + int(b[5])) * 256 + int(b[6])) * 256 + int(b[7]))"
                maxItems: 64
                type: array
              poolName:
                description: |-
                  An alternative name by which Services can request the pool. Several VipNetworks can share the name, for
                  example one per address family.
                maxLength: 253
                minLength: 1
                type: string
              poolOnly:
                description: |-
                  Rarely needed. If unset, Services can request only addresses from `pool`, but keep those that they have. If
                  false, they can request any address of the network. If true, they also lose their addresses outside the pool.
                nullable: true
                type: boolean
              shareAcrossNamespaces:
                description: Whether Services of different namespaces may share an address of this network.
                type: boolean
              sourceCIDRs:
                default: []
                description: |-
                  The remote networks whose traffic is routed through a VIP's interface and gateway, up to 64, of the same family
                  as `networkCIDR`; `0.0.0.0/0` (or `::/0`) for all. An entry inside another entry is ignored.
                items:
                  maxLength: 49
                  minLength: 1
                  type: string
                  x-kubernetes-validations:
                  - message: must be a network such as 203.0.113.0/24, without leading zeros
                    rule: isCIDR(self) && !self.matches('(^|[.])0[0-9]+[./]|/0[0-9]')
                  - message: has bits set after the prefix length
                    messageExpression: "'has bits set after the prefix length; did you mean %s?'.format([string(cidr(self).masked())])"
                    rule: "!isCIDR(self) || cidr(self) == cidr(self).masked()"
                maxItems: 64
                type: array
            type: object
            x-kubernetes-validations:
            - message: set pool, such as [192.168.1.50-192.168.1.59], or networkCIDR
              rule: has(self.networkCIDR) || (has(self.pool) && self.pool.size() > 0)
            - fieldPath: .gatewayIP
              message: gatewayIP must be an address of networkCIDR, or a link-local IPv6 address
              rule: >-
                has(self.bgp) || !has(self.networkCIDR) || !has(self.gatewayIP) ||
                !isCIDR(self.networkCIDR) || !isIP(self.gatewayIP) ||
                cidr(self.networkCIDR).containsIP(self.gatewayIP) || (cidr(self.networkCIDR).ip().family() == 6 &&
                cidr('fe80::/10').containsIP(self.gatewayIP))
            - fieldPath: .sourceCIDRs
              message: sourceCIDRs must be of the same address family as networkCIDR
              rule: "!has(self.networkCIDR) || !isCIDR(self.networkCIDR) || !has(self.sourceCIDRs) || self.sourceCIDRs.all(c, !isCIDR(c) || cidr(c).ip().family() == cidr(self.networkCIDR).ip().family())"
            - fieldPath: .pool
              message: pool must lie within networkCIDR
              rule: "!has(self.networkCIDR) || !isCIDR(self.networkCIDR) || !has(self.pool) || self.pool.all(p, (p.startsWith('::') && cidr(self.networkCIDR).ip().family() == 6) || p.split('-').all(a, isIP(a) ? cidr(self.networkCIDR).containsIP(a) : !isCIDR(a) || cidr(self.networkCIDR).containsCIDR(a)))"
            - message: "with bgp, set interface, networkCIDR and gatewayIP: the nodes have no address in the network, so they cannot detect it"
              rule: "!has(self.bgp) || (has(self.interface) && has(self.networkCIDR) && has(self.gatewayIP))"
            - fieldPath: .gatewayIP
              message: "with bgp, gatewayIP must be the router on the nodes' interface: in the same address family as networkCIDR, but outside that network"
              rule: "!has(self.bgp) || !has(self.networkCIDR) || !has(self.gatewayIP) || !isCIDR(self.networkCIDR) || !isIP(self.gatewayIP) || (ip(self.gatewayIP).family() == cidr(self.networkCIDR).ip().family() && !cidr(self.networkCIDR).containsIP(self.gatewayIP))"
          status:
            description: The observed state of a VipNetwork.
            nullable: true
            properties:
              allocations:
                description: |-
                  Which Service has or last had each address: first those in use, then the freed ones, the most recent first. Unset
                  without a pool.
                items:
                  description: An address that a Service has, or gets back when it is created again.
                  properties:
                    address:
                      description: The address.
                      type: string
                    freedAt:
                      description: When the Service was deleted or gave the address up.
                      format: date-time
                      type: string
                    service:
                      description: The Service, as `NAMESPACE/NAME`.
                      type: string
                  required:
                  - address
                  - service
                  type: object
                nullable: true
                type: array
              conditions:
                description: |-
                  `Accepted` (the specification can be used), `Ready` (VIPs are placed on it) and `Degraded` (some selected nodes
                  cannot serve it).
                items:
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: A human-readable explanation.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: The metadata.generation that the condition describes.
                      format: int64
                      minimum: 0.0
                      type: integer
                    reason:
                      description: The reason for the status, in CamelCase.
                      maxLength: 1024
                      minLength: 1
                      pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                      type: string
                    status:
                      description: Whether the condition holds.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: The type of the condition, in CamelCase.
                      maxLength: 316
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              detected:
                description: >-
                  What the nodes have found, if the specification leaves out `interface`,
                  `networkCIDR` or `gatewayIP`.
                nullable: true
                properties:
                  gatewayIP:
                    description: The router in use.
                    nullable: true
                    type: string
                  lastNode:
                    description: The node that was attached last. Set only while no node is attached.
                    nullable: true
                    type: string
                  networkCIDR:
                    description: The network in use. Unset until the nodes have found exactly one.
                    nullable: true
                    type: string
                  nodeSelector:
                    description: "`spec.nodeSelector` when a node was last attached, as JSON. Only a different selector moves the network."
                    nullable: true
                    type: string
                  nodes:
                    description: What each selected node has found.
                    items:
                      description: What one node has found.
                      properties:
                        attached:
                          description: Whether the node is on the link, and so may hold its VIPs.
                          type: boolean
                        gatewayIP:
                          description: Its router.
                          nullable: true
                          type: string
                        interface:
                          description: Its interface.
                          nullable: true
                          type: string
                        message:
                          description: Why the node is not attached.
                          nullable: true
                          type: string
                        networkCIDR:
                          description: The network on that interface.
                          nullable: true
                          type: string
                        nodeName:
                          description: The name of the Node.
                          type: string
                        otherRouterSince:
                          description: |-
                            Since when another router has answered this node than the others. It keeps its VIPs for a short time, because the
                            router may just have been replaced.
                          format: date-time
                          type: string
                        routerMAC:
                          description: The MAC address that last answered for that router.
                          nullable: true
                          type: string
                      required:
                      - attached
                      - nodeName
                      type: object
                    type: array
                  otherRouters:
                    description: |-
                      The MAC addresses of routers that have answered other nodes while that router answered too. They belong to other
                      links, and so are never taken for its replacement.
                    items:
                      type: string
                    type: array
                  routerMAC:
                    description: >-
                      The MAC address of that router. It tells this link from another that has the
                      same addresses.
                    nullable: true
                    type: string
                type: object
              freeAddresses:
                description: The number of unallocated addresses in `pool`. Unset without a pool.
                format: int64
                nullable: true
                type: integer
              observedGeneration:
                description: The metadata.generation that this status describes.
                format: int64
                nullable: true
                type: integer
              probe:
                description: Addresses of the pool that are being checked before Services get them.
                nullable: true
                properties:
                  addresses:
                    description: The addresses, up to 256.
                    items:
                      maxLength: 45
                      type: string
                    maxItems: 256
                    type: array
                  nodeName:
                    description: The Node that sends the probes.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - addresses
                - nodeName
                type: object
              usedAddresses:
                default: 0
                description: The number of VipAddresses in this network.
                format: int64
                type: integer
              warnings:
                description: One message for each entry of `sourceCIDRs` that was ignored.
                items:
                  type: string
                type: array
            type: object
        required:
        - spec
        title: VipNetwork
        type: object
    served: true
    storage: true
    subresources:
      status: {}
