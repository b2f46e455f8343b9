# Pods in the namespace "reports" connect from 192.168.1.49, whichever node they run on. See one-source-address.md.
apiVersion: netwrangler.dev/v1
kind: VipNetwork
metadata: {name: egress}
spec:
  pool: [192.168.1.49]
  autoAssign: false             # no other Service gets the address by chance
  sourceCIDRs: [0.0.0.0/0]      # the destinations that see it
---
apiVersion: v1
kind: Namespace
metadata:
  name: egress
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: Service
metadata:
  name: gateway
  namespace: egress
  labels: {netwrangler.dev/egress: required}    # the pod never uses its node's address
  annotations: {netwrangler.dev/network: egress}
spec:
  type: LoadBalancer
  loadBalancerClass: netwrangler.dev/vip
  selector: {app: gateway}
  publishNotReadyAddresses: true                # the pod needs the VIP to install nftables
  ports: [{port: 9, protocol: UDP}]             # a Service needs a port, but nothing listens on this one
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: gateway, namespace: egress}
spec:
  replicas: 1                   # only a pod on the VIP's node can use the VIP
  selector: {matchLabels: {app: gateway}}
  template:
    metadata:
      labels: {app: gateway, netwrangler.dev/gateway: enabled}
    spec:
      nodeSelector: {topology.kubernetes.io/zone: home}
      containers:
      - name: masquerade
        image: alpine:3.22
        securityContext: {privileged: true}     # needed to turn on IP forwarding
        readinessProbe: {exec: {command: [nft, list, table, ip, egress]}, periodSeconds: 2, timeoutSeconds: 5}
        command: [sh, -ec]
        args:
        - |
          command -v nft || apk add --no-cache nftables
          echo 1 >/proc/sys/net/ipv4/ip_forward
          nft 'flush ruleset; table ip egress { chain out { type nat hook postrouting priority 100; masquerade; }; }'
          trap exit TERM; sleep 2147483647 & wait
---
apiVersion: v1
kind: Namespace
metadata: {name: reports}
---
apiVersion: netwrangler.dev/v1
kind: VipGateway
metadata: {name: egress}
spec:
  destinationCIDR: 0.0.0.0/0
  routeTable: 310
  routingPriority: 100
  podNamespace: egress
  podSelector: {matchLabels: {app: gateway}}
  clients:
    namespaces: [reports]
    nameServers: [192.168.1.1]  # your router, for names outside the cluster
---
# An example client on each node. Replace it with your application.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: client, namespace: reports}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata:
      labels: {app: client}
    spec:
      containers:
      - name: client
        image: busybox:stable
        command: [sh, -c, 'trap exit TERM; sleep 2147483647 & wait']
