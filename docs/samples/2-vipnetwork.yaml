# A network on which virtual IPs (VIPs) can be placed, with its interface on the nodes and its router.
apiVersion: netwrangler.dev/v1
kind: VipNetwork
metadata:
  name: public
spec:
  # The nodes' interface on this network. If it has a different name on some nodes, list those in nodeInterfaces.
  interface: eth1
  # Every VIP in this subnet belongs to this VipNetwork, so two VipNetworks must not overlap. The subnet is either IPv4
  # or IPv6. For dual stack, create a second VipNetwork.
  networkCIDR: 203.0.113.0/24
  gatewayIP: 203.0.113.254
  # The networks of clients that connect through the router. Replies to these clients go back through that router,
  # whatever the node's default route is. 0.0.0.0/0 matches all clients.
  sourceCIDRs:
    - 0.0.0.0/0
  # The addresses that Services can request, or get if they request none. No other device may use them.
  pool:
    - 203.0.113.10-203.0.113.149
