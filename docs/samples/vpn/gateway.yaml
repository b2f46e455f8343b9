# The pods of the namespace media with the label egress=vpn use a WireGuard provider, or nothing. Apply this file, then:
#   kubectl -n vpn create secret generic wireguard --from-file=wg0.conf --from-literal=addresses=10.64.0.2/32
# wg0.conf is the provider's file without the lines Address and DNS, whose values are `addresses` and `nameServers`.
apiVersion: netwrangler.dev/v1
kind: VipGateway
metadata: {name: vpn}
spec:
  destinationCIDR: 0.0.0.0/0
  routeTable: 300
  routingPriority: 100
  podNamespace: vpn
  podSelector:
    matchLabels: {app: wireguard}
  clients:
    namespaces: [media]
    podSelector:
      matchLabels: {egress: vpn}
    nameServers: [10.64.0.1]
---
apiVersion: v1
kind: Namespace
metadata:
  name: vpn
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: wireguard, namespace: vpn}
spec:
  strategy: {type: Recreate} # a key works in one pod at a time
  selector:
    matchLabels: {app: wireguard}
  template:
    metadata:
      labels: {app: wireguard, netwrangler.dev/gateway: enabled}
    spec:
      volumes:
        - {name: wireguard, secret: {secretName: wireguard, defaultMode: 256}}
      containers:
        - name: wireguard
          image: docker.io/library/alpine:3.22
          securityContext: {privileged: true} # to switch forwarding on
          volumeMounts:
            - {name: wireguard, mountPath: /etc/wireguard}
          readinessProbe:
            exec: {command: [test, -e, /tmp/ready]}
            periodSeconds: 2
          command: [sh, -ec]
          args:
            - |
              command -v wg || apk add --no-cache nftables wireguard-go wireguard-tools-wg
              # Forward into the tunnel only. What this pod masquerades on eth0, its node takes for the pod's own traffic.
              nft 'flush ruleset; table inet tunnel {
                chain input { type filter hook input priority 0; iifname wg0 drop; }
                chain forward {
                  type filter hook forward priority 0; policy drop
                  tcp flags syn tcp option maxseg size set 1260
                  oifname wg0 accept
                  iifname wg0 ct state established,related accept
                }
                chain postrouting { type nat hook postrouting priority 100; oifname wg0 masquerade; }
              }'
              ip link delete wg0 2>/dev/null || true
              ip link add wg0 type wireguard || wireguard-go wg0
              wg setconf wg0 /etc/wireguard/wg0.conf
              ip link set wg0 mtu 1320 up
              for address in $(tr , ' ' </etc/wireguard/addresses); do
                case $address in *:*) family=6 ;; *) family=4 ;; esac
                ip address add $address dev wg0
                ip -$family route add default dev wg0 table 100
                ip -$family rule list | grep -q 'iif eth0' || ip -$family rule add iif eth0 table 100
                echo 1 >/proc/sys/net/ipv$family/conf/all/forwarding
              done
              touch /tmp/ready
              trap exit TERM; sleep 2147483647 & wait
