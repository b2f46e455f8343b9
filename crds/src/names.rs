//! Names that objects, users and programs agree on: the API group, labels, annotations, finalizers, conditions, reasons.

/// The API group of the VIP kinds.
pub const GROUP: &str = "netwrangler.dev";

/// The name of the VipConfig in use; others are ignored.
pub const CONFIG_NAME: &str = "default";

/// Label of a Service, by the user: with `enabled`, its `externalIPs` become VIPs.
pub const LABEL_INGRESS: &str = "netwrangler.dev/ingress";
/// Label of a Service, by the user: with `enabled`, connections of its endpoints leave the cluster with the VIP as
/// their source address. With [`REQUIRED`], they cannot leave it in any other way.
pub const LABEL_EGRESS: &str = "netwrangler.dev/egress";
/// Label of a Pod, by the user: `enabled` lets a VipGateway select it.
pub const LABEL_GATEWAY: &str = "netwrangler.dev/gateway";
/// Label of objects that a controller created: the manager name of that controller. On a VipRoute, [`LABEL_GATEWAY`]
/// holds the gateway.
pub const LABEL_MANAGED_BY: &str = "netwrangler.dev/managed-by";
/// Label of a VipAddress: its Service's namespace.
pub const LABEL_NAMESPACE: &str = "netwrangler.dev/namespace";
/// Label of a VipAddress: its VipNetwork.
pub const LABEL_NETWORK: &str = "netwrangler.dev/network";
/// Label of a VipAddress: its Service.
pub const LABEL_SERVICE: &str = "netwrangler.dev/service";
/// Label of a VipAddress: its node.
pub const LABEL_NODE_NAME: &str = "netwrangler.dev/node-name";
/// Label of the CustomResourceDefinitions.
pub const LABEL_PART_OF: &str = "app.kubernetes.io/part-of";
/// Label of a Node: it gets no new VIP and loses those it has, as with the load balancers of cloud providers.
pub const LABEL_NODE_EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The value that turns a label's feature on.
pub const ENABLED: &str = "enabled";
/// The value of [`LABEL_EGRESS`] that enables it and blocks every other path out of the cluster.
pub const REQUIRED: &str = "required";

/// Annotation of a Service of type LoadBalancer, by the user: its VIPs, separated by commas. Without it, it gets them
/// from a pool.
pub const ANNOTATION_ADDRESSES: &str = "netwrangler.dev/addresses";
/// Annotation of a restored Service: the VIPs that it had in the backup, separated by commas. A pool gives it these if
/// they are free.
pub const ANNOTATION_PREVIOUS_ADDRESSES: &str = "netwrangler.dev/previous-addresses";
/// Annotation of a Service of type LoadBalancer, by the user: the VipNetwork whose pool its VIPs come from.
pub const ANNOTATION_NETWORK: &str = "netwrangler.dev/network";
/// Annotation of a Service of type LoadBalancer, by the user: Services with the same value may use one address on
/// different ports.
pub const ANNOTATION_SHARING_KEY: &str = "netwrangler.dev/allow-shared-ip";
/// Annotation of a VipAddress, by the controller: the Services that share it, as `namespace/name`, separated by
/// commas.
pub const ANNOTATION_SHARED_BY: &str = "netwrangler.dev/shared-by";
/// Annotation of a shared VipAddress, by the controller: the [`route_epoch`](crate::VipAddress::route_epoch) of the one
/// that it replaces on the same node.
pub const ANNOTATION_ROUTE_EPOCH: &str = "netwrangler.dev/route-epoch";
/// Annotation of a VipAddress or VipRoute: the full name behind a label that holds a hash of it.
/// The key is this prefix and the label's own name, such as `netwrangler.dev/full-network`.
pub const ANNOTATION_FULL_PREFIX: &str = "netwrangler.dev/full-";
/// Annotation of a Node, by the user: `true` moves its VIPs to other nodes.
pub const ANNOTATION_DRAIN: &str = "netwrangler.dev/drain";
/// Annotation of a Service, by the user: what happens to a VIP whose node has only terminating endpoints. With
/// `release` it moves at once to a node with a ready endpoint; with `keep` it stays until they are gone, at most for
/// the stabilisation window. The default is `release` with `externalTrafficPolicy: Local`, and `keep` otherwise.
pub const ANNOTATION_TERMINATING: &str = "netwrangler.dev/terminating";
/// Annotation of a Service, by the user: the names that multicast DNS resolves to its VIPs, separated by commas, with
/// or without `.local`.
pub const ANNOTATION_MDNS_NAME: &str = "netwrangler.dev/mdns-name";
/// Annotation of a VipAddress, by the controller: a JSON object with the multicast DNS names of its VIP, without
/// `.local`, each with all addresses of that name.
pub const ANNOTATION_MDNS_NAMES: &str = "netwrangler.dev/mdns-names";
/// Annotation of a Service, by the user: whether ports that are not the Service's are [`OPEN`] or, by default,
/// [`CLOSED`] at its VIPs.
///
/// It is copied to the Service's VipAddresses.
pub const ANNOTATION_OTHER_PORTS: &str = "netwrangler.dev/other-ports";
/// A value of [`ANNOTATION_OTHER_PORTS`].
pub const OPEN: &str = "open";
/// A value of [`ANNOTATION_OTHER_PORTS`].
pub const CLOSED: &str = "closed";
/// Annotation of a VipAddress, by the controller: its ports, such as `TCP/80,UDP/53`
/// ([`ServicePorts`](crate::ServicePorts)).
pub const ANNOTATION_PORTS: &str = "netwrangler.dev/ports";
/// Annotation of a VipAddress, by the controller: why the VIP came to its node, for people.
pub const ANNOTATION_PLACEMENT: &str = "netwrangler.dev/placement";
/// Annotation of a VipAddress, by the controller: the networks of ServiceCIDRs that `clusterCIDRs` does not cover,
/// separated by commas.
pub const ANNOTATION_SERVICE_CIDRS: &str = "netwrangler.dev/service-cidrs";
/// Annotation of the VipConfig, by the user: the networks of all pods, separated by commas. On a VipGuard, the
/// controller lists those of one node.
///
/// Their addresses cannot leave the cluster without a VIP, unless [`ANNOTATION_UNGUARDED_PODS`] lists them.
pub const ANNOTATION_POD_NETWORKS: &str = "netwrangler.dev/pod-networks";
/// Annotation of a VipGuard: the addresses of the node's pods that no Service with required egress selects, separated
/// by commas.
pub const ANNOTATION_UNGUARDED_PODS: &str = "netwrangler.dev/unguarded-pods";
/// Annotation of a VipGuard: the UIDs of its unguarded pods, including those without an address yet, separated by
/// commas.
pub const ANNOTATION_UNGUARDED_UIDS: &str = "netwrangler.dev/unguarded-uids";

/// Value of a Service's `loadBalancerClass`, by the user: the Service gets VIPs, which appear in its status.
pub const LOAD_BALANCER_CLASS: &str = "netwrangler.dev/vip";

/// The namespace of the agents' own Leases. A node's own Lease, in `kube-node-lease`, belongs to its kubelet.
pub const AGENT_LEASE_NAMESPACE: &str = "kube-system";
/// The prefix of the names of the agents' own Leases; the node's name follows.
pub const AGENT_LEASE_PREFIX: &str = "netwrangler-agent.";
/// Annotation of an agent's Lease: the nodes whose VIPs do not answer it, separated by commas.
pub const ANNOTATION_UNREACHABLE: &str = "netwrangler.dev/unreachable";
/// Annotation of an agent's Lease: those unreachable nodes that have just stopped answering for any address while the
/// router answered, separated by commas.
pub const ANNOTATION_ABSENT: &str = "netwrangler.dev/absent";
/// Annotation of an agent's Lease: the VIPs that its node holds as a successor ([`Takeovers`](crate::Takeovers)). An
/// agent that can take VIPs over always writes it, also when it is empty.
pub const ANNOTATION_TAKEN_OVER: &str = "netwrangler.dev/taken-over";
/// Annotation of an agent's Lease: a JSON object with the state of each VipGateway on the agent's node
/// ([`GatewayOnNode`](crate::GatewayOnNode)), by name.
pub const ANNOTATION_GATEWAYS: &str = "netwrangler.dev/gateways";
/// Annotation of an agent's Lease: present once the agent has configured its node as the API demands.
pub const ANNOTATION_AGENT_READY: &str = "netwrangler.dev/agent-ready";
/// Annotation of an agent's Lease: a JSON object of the VipNetworks that its node cannot serve, each with the cause
/// ([`Finding`](crate::Finding)).
pub const ANNOTATION_NETWORKS: &str = "netwrangler.dev/networks";
/// Annotation of an agent's Lease: a JSON list of problems on its node that an administrator should look at
/// ([`Finding`](crate::Finding)).
pub const ANNOTATION_FINDINGS: &str = "netwrangler.dev/findings";

/// Annotation of an agent's Lease: a JSON object with the [`BgpSession`](crate::BgpSession) of each BgpPeer, by name. An
/// agent that speaks BGP always writes it, also when it is empty.
pub const ANNOTATION_BGP_SESSIONS: &str = "netwrangler.dev/bgp-sessions";
/// The Secret with the passwords of BgpPeers, in the namespace of the agents' Leases. Agents may read it by this name.
pub const BGP_SECRET: &str = "netwrangler-bgp";

/// The manager name unless the environment variable `NETWRANGLER_MANAGER_NAME` sets another.
pub const DEFAULT_MANAGER: &str = "netwrangler";

/// Finalizer of every VipAddress: another node may get the VIP, and another VipAddress the name, only after the node
/// has released both. The agent reports that with [`REASON_RELEASED`]; then the controller removes the finalizer.
pub const FINALIZER_RELEASE: &str = "netwrangler.dev/release";

/// The VipAddress is being deleted, and its node has removed the VIP completely. Reference: VipAddress.
pub const REASON_RELEASED: &str = "Released";

/// The kernel of the node refuses the VIP. Reference: VipAddress.
pub const REASON_KERNEL_REFUSED: &str = "KernelRefused";

/// The node routes its pods' traffic without passing nftables, as eBPF data paths do. Reference: A node's problems
/// with VIPs.
pub const REASON_NETFILTER_BYPASSED: &str = "NetfilterBypassed";
/// The probe whether pods' traffic passes nftables has no result. Reference: A node's problems with VIPs.
pub const REASON_NETFILTER_UNCONFIRMED: &str = "NetfilterUnconfirmed";

/// The node of a VIP, or of every pod of a gateway, is dead, so `Ready` is `False`. Reference: VipAddress.
pub const REASON_NODE_DEAD: &str = "NodeDead";
/// The node's whole site is silent and may still be served, so `Ready` is `Unknown`. Reference: VipAddress.
pub const REASON_NODE_CUT_OFF: &str = "NodeCutOff";
/// The node's agent is silent and nothing more is known, so `Ready` is `Unknown`. Reference: VipAddress.
pub const REASON_NODE_SILENT: &str = "NodeSilent";

/// Taint of a Node, by the user: it keeps pods off the node until its agent is ready, and then the controller removes
/// it.
///
/// Nodes register with it if no pod may start before its egress traffic is guarded.
pub const TAINT_AGENT_NOT_READY: &str = "netwrangler.dev/agent-not-ready";

/// Condition: the specification can be used.
pub const CONDITION_ACCEPTED: &str = "Accepted";
/// Condition: everything asked for is in place.
pub const CONDITION_READY: &str = "Ready";
/// Condition of a VipAddress: address, routes, rule and nftables are on the node.
pub const CONDITION_PROGRAMMED: &str = "Programmed";
/// Condition of a VipAddress: its node has announced it to the network.
pub const CONDITION_ANNOUNCED: &str = "Announced";
/// Condition of a VipAddress: another machine uses the address.
pub const CONDITION_ADDRESS_CONFLICT: &str = "AddressConflict";
/// Condition: it works, but with problems.
pub const CONDITION_DEGRADED: &str = "Degraded";
/// Condition of a VipGateway with clients: no node lets them reach its destination another way.
pub const CONDITION_ENFORCED: &str = "Enforced";
/// Condition of a Service: whether each of its VIPs has a node.
pub const CONDITION_VIPS_READY: &str = "netwrangler.dev/VipsReady";

/// Label of a Node, by the user: `true` lets it relay packets for other nodes, `false` prevents that on a node with
/// an API server. A node must not set its own.
pub const LABEL_RELAY: &str = "litek8s.dev/relay";
/// Label of a Node, by the user: with `true`, its pods exchange unencrypted packets with those of the nodes on its
/// LAN that have the label too. A node must not set its own.
pub const LABEL_TRUSTED_LAN: &str = "litek8s.dev/trusted-lan";
/// Label of a Node with an API server. Such a node relays unless [`LABEL_RELAY`] is `false`.
pub const LABEL_CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Annotation of a Node, by its agent: its WireGuard public key, as `wg` writes it.
pub const ANNOTATION_WIREGUARD_PUBLIC_KEY: &str = "litek8s.dev/wireguard-public-key";
/// Annotation of a Node, by its agent: the endpoints at which it may be reached ([`Candidates`](crate::Candidates)).
pub const ANNOTATION_WIREGUARD_ENDPOINT: &str = "litek8s.dev/wireguard-endpoint";
/// Annotation of a Node, by its agent: the state of its direct path to each peer ([`PeerReports`](crate::PeerReports)).
pub const ANNOTATION_WIREGUARD_PEERS: &str = "litek8s.dev/wireguard-peers";
/// Annotation of a Node, by its agent: the kind and quality of its paths ([`PathReport`](crate::PathReport)).
pub const ANNOTATION_WIREGUARD_PATHS: &str = "litek8s.dev/wireguard-paths";
/// Annotation of a Node, by its agent: the state of its current attempts at hole punching
/// ([`Punches`](crate::Punches)).
pub const ANNOTATION_WIREGUARD_PUNCH: &str = "litek8s.dev/wireguard-punch";
/// Annotation of a Node, by the controller: its route to each peer ([`Routes`](crate::Routes)).
pub const ANNOTATION_WIREGUARD_ROUTES: &str = "litek8s.dev/wireguard-routes";
/// Annotation of a Node, by the controller: for relayed routes, the relay that replaces the current one when it fails,
/// in the same format.
pub const ANNOTATION_WIREGUARD_STANDBY: &str = "litek8s.dev/wireguard-standby";
/// Annotation of a relay's Node, by the controller: its MeshPeers ([`ExternalPeers`](crate::ExternalPeers)).
pub const ANNOTATION_WIREGUARD_EXTERNAL_PEERS: &str = "litek8s.dev/wireguard-external-peers";
/// Annotation of a relay's Node, by its agent: the MeshPeers in its WireGuard device
/// ([`ExternalSessions`](crate::ExternalSessions)).
pub const ANNOTATION_WIREGUARD_EXTERNAL_SESSIONS: &str = "litek8s.dev/wireguard-external-sessions";

/// Condition of a Node, by its agent: whether it is behind a NAT or a firewall.
///
/// Its reason is a [`NatClass`](crate::NatClass).
pub const CONDITION_BEHIND_NAT: &str = "litek8s.dev/BehindNAT";
/// Condition of a Node, by its agent: the mesh's path to some peer has an MTU that is too small for IPv6.
pub const CONDITION_LOW_PATH_MTU: &str = "litek8s.dev/LowPathMTU";
/// Condition of a Node, by the controller: an older Node has the same WireGuard key or pod network, and keeps it.
pub const CONDITION_MESH_CONFLICT: &str = "litek8s.dev/MeshConflict";
/// Condition of a Node, by the API server: present while it leaves out an address that the node reports.
pub const CONDITION_ADDRESS_REFUSED: &str = "litek8s.dev/AddressRefused";
/// Condition of a Node, by its agent: the host's firewall drops most of what the node forwards.
pub const CONDITION_FIREWALL_DROPS: &str = "litek8s.dev/FirewallDrops";
/// Condition of a Node, by its agent: the host's firewall keeps pods on a bridge, which is slower than their own links.
pub const CONDITION_PODS_ON_BRIDGE: &str = "litek8s.dev/PodsOnBridge";
/// Condition of a Node, by its agent: the kernel lacks a feature without which pods would fail.
pub const CONDITION_KERNEL_FEATURE_MISSING: &str = "litek8s.dev/KernelFeatureMissing";

/// Annotation of a Node, by its agent: who answers on the ports that Services ask for
/// ([`PortReports`](crate::PortReports)).
pub const ANNOTATION_SERVICE_PORTS: &str = "litek8s.dev/service-ports";
/// Condition of a Service of type LoadBalancer, by the API server: whether the nodes serve its ports. They open the
/// ports of those Services that have the condition, whatever its status.
pub const CONDITION_LOAD_BALANCER_PORTS: &str = "litek8s.dev/LoadBalancerPortsReady";
/// The nodes have closed the Service's ports, because it gets a VIP instead. Reference: Events of Services.
pub const REASON_PORTS_CLOSED: &str = "LoadBalancerPortsClosed";
/// Condition of a Service, by the API server: present, and false, while a node cannot give it a NodePort.
pub const CONDITION_NODE_PORTS: &str = "litek8s.dev/NodePortsReady";

/// The bit of a packet's mark that keeps the packet away from the gateways of client pods.
pub const MARK_GATEWAY_EXEMPT: u32 = 0x1000;
/// The bits of a packet's mark that select a node in the tunnel that preserves client addresses.
pub const MARK_TUNNEL_NODE: u32 = 0xfff0_0000;
