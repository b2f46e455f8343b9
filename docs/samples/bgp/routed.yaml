# Virtual IPs that are advertised to a router over BGP. Apply ../1-vipconfig.yaml first, and store the BGP password:
#   kubectl -n kube-system create secret generic netwrangler-bgp --from-literal=router=PASSWORD
apiVersion: netwrangler.dev/v1
kind: BgpPeer
metadata:
  name: router
spec:
  address: 192.0.2.254
  peerASN: 4200000000
  localASN: 4200000001
  passwordKey: router
---
apiVersion: netwrangler.dev/v1
kind: VipNetwork
metadata:
  name: routed
spec:
  networkCIDR: 198.19.0.0/24      # a routed subnet that is not on any LAN
  pool: [198.19.0.10-198.19.0.99]
  interface: eth0                 # the interface that replies are sent from
  gatewayIP: 192.0.2.254          # the router on that interface
  sourceCIDRs: [0.0.0.0/0]
  bgp:
    advertiseFrom: ReadyNodes
    communities: ["64512:100", "4200000001:1:2"]
