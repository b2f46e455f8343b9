//! What to do about each reason that the controllers and agents report about VIPs and gateways. A reason whose message
//! already says so has no entry.

use super::super::finding::Severity;

/// The cure for a reason; empty if there is none.
pub(super) fn cure(reason: &str) -> &'static str {
    match reason {
        "AddressConflict" => "remove the address from the other machine, and keep VIPs out of the DHCP range",
        "AddressInUse" | "BroadcastAddress" | "GatewayAddress" | "NetworkAddress" | "NodeAddress" => {
            "choose another address"
        }
        "ArpIgnored" => "set the sysctl arp_ignore to 0, 1 or 2",
        "CutOff" | "Yielded" => {
            "restore the node's connection to the API server; the VIP then returns or moves automatically"
        }
        "FamilyNotServed" => "set the Service's ipFamilyPolicy to RequireDualStack, or remove the address",
        "ForwardingOff" => "set that sysctl to 1, and add it to /etc/sysctl.d so that it survives a reboot",
        "GatewaySilent" | "GatewayUnreachable" => {
            "set gatewayIP to the address of the network's router; if it is already correct, check the \
             router, the cable and the VLAN, or exclude the node with nodeSelector"
        }
        "InterfaceDown" => {
            "run `ip link set NAME up` on the node, and enable the interface in the node's network \
             configuration"
        }
        "InterfaceInVrf" => "take the interface out of the VRF",
        "InterfaceIsPort" | "InterfaceMissing" | "WrongInterface" => {
            "correct the VipNetwork's interface, set this node's interface in nodeInterfaces, or exclude \
             the node with nodeSelector"
        }
        "KernelRefused" => "run `litek8s vip diff NODE` on the node to see which change the kernel refuses",
        "NamespaceNotAllowed" => {
            "label the namespace to match the VipNetwork's namespaceSelector, or choose an address from \
             another VipNetwork"
        }
        "NetworkDisabled" => "see the finding about that VipNetwork",
        "NetworkTooWide" => {
            "set networkCIDR and gatewayIP to those of the link, or name the interface that leads to the network"
        }
        "NoAddresses" => "list the Service's VIPs in spec.externalIPs",
        "NoAgent" => {
            "start the agent on that node; with the Helm chart, check the DaemonSet's nodeSelector and \
             tolerations"
        }
        "NoCarrier" => "check the cable and the switch port",
        "NoLink" => {
            "choose a pool on the nodes' LAN, or set the VipNetwork's interface, networkCIDR and gatewayIP"
        }
        "NoNetwork" => "correct the address, or create a VipNetwork whose networkCIDR contains it",
        "NoNodeAttached" => {
            "connect a node to that LAN, or move the network (docs/networking/virtual-ips.md#moving-to-another-lan)"
        }
        "NoNodeForNetwork" => {
            "run an endpoint on a node of that VipNetwork, or use externalTrafficPolicy: Cluster; if the network has \
             no node, correct its nodeSelector or interface"
        }
        "NoPod" => "run a pod that has the labels of podSelector and netwrangler.dev/gateway=enabled",
        "NoReadyEndpoint" => {
            "check the output of `kubectl get endpointslices -o yaml`: an endpoint must be ready, and \
             its nodeName must be a Ready node that is not drained"
        }
        "NoReadyPod" => {
            "run `kubectl describe` on the gateway pods; if a VPN tunnel is down, check its keys, its \
             endpoint and the VPN account"
        }
        "NodeCutOff" | "NodeDead" | "NodeSilent" => "see the finding about that node",
        "NodeFull" => "give the VipConfig a wider firewallMarkMask",
        "NodeLimit" => "raise the VipConfig's maxAddressCount, or run endpoints on more nodes",
        "Overlaps" => "give the two VipNetworks the same network and separate pools, or delete one of them",
        "Detecting" | "Pending" => {
            "wait a moment; if this persists, see the findings about the nodes and their VIPs"
        }
        "PoolExhausted" => {
            "add addresses to the VipNetwork's pool, or delete a Service that you no longer need"
        }
        "PriorityRange" => "lower routingPriority",
        "RefusedEverywhere" => {
            "choose a destinationCIDR that does not overlap the networks of pods, Services, nodes or \
             servers"
        }
        "ReservedMarkBits" => "choose other bits for firewallMarkMask and firewallMark, such as 0x7f and 0x1",
        "TableRange" => "lower routeTable",
        "TooManyAddresses" => "spread the addresses over several Services",
        "Undone" => {
            "set both options to no in networkd.conf, and configure any firewall to flush only its own \
             tables"
        }
        "WrongNetwork" => {
            "if the node is in another site, exclude it with nodeSelector, or add a node that is on this \
             network; otherwise check the router, and the VipNetwork's networkCIDR, gatewayIP and \
             interface"
        }
        _ => "",
    }
}

/// How much a finding of an agent matters. Those of later releases are warnings.
pub(super) fn severity(reason: &str) -> Severity {
    match reason {
        "GatewayUnreachable" | "WrongInterface" | "WrongNetwork" | "NetfilterBypassed" => Severity::Error,
        _ => Severity::Warning,
    }
}
