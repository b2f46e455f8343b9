//! The kernel features that a node uses, and what needs each of them. `docs/install/requirements.md` lists them too.

use std::io;
use std::net::{IpAddr, Ipv4Addr};

use litek8s_nft::{
    Chain, CtState, Datum, Hook, Match, Nat, Reject, Rule, Selector, Statement, Test, Verdict, protocol,
};

use super::trial::Trial;
use super::{KernelGap, NodeDuties};
use Function::{
    Agent, Containers, Handover, HolePunching, LargeTables, Mesh, PodNetwork, Policies, Services,
    SourceChecks, Tunnels, Vips,
};

/// Something that a node does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Function {
    Agent,
    Containers,
    PodNetwork,
    Services,
    Mesh,
    HolePunching,
    Policies,
    SourceChecks,
    Vips,
    Handover,
    Tunnels,
    LargeTables,
}

impl Function {
    pub(super) fn is_enabled(self, duties: NodeDuties) -> bool {
        match self {
            Containers | PodNetwork | Policies | SourceChecks => duties.pods,
            Services | LargeTables => duties.services,
            Mesh | HolePunching => duties.mesh,
            Agent | Vips | Handover | Tunnels => true,
        }
    }

    /// Whether every pod relies on it. The other functions wait for an object that asks for them.
    fn is_essential(self) -> bool {
        matches!(self, Agent | Containers | PodNetwork | Services | Mesh)
    }

    fn name(self) -> &'static str {
        match self {
            Agent => "the agent",
            Containers => "containers",
            PodNetwork => "the pod network",
            Services => "Services",
            Mesh => "the mesh",
            HolePunching => "hole punching through NATs",
            Policies => "NetworkPolicies",
            SourceChecks => "checks of pods' source addresses",
            Vips => "VIPs",
            Handover => "keeping connections when a VIP moves",
            Tunnels => "gateways that select pods, and preserved client addresses",
            LargeTables => "hundreds of Services or NetworkPolicies",
        }
    }
}

pub(super) struct Feature {
    pub(super) name: &'static str,
    /// What `modprobe` is given, separated by spaces.
    pub(super) modules: &'static str,
    /// The options of the kernel's configuration, or a sysctl.
    pub(super) options: &'static str,
    /// The essential functions come first.
    pub(super) needed_by: &'static [Function],
    pub(super) trial: Trial,
}

impl Feature {
    /// What it means for `function` that the kernel has answered the trial with this kind of error.
    pub(super) fn gap(&self, function: Function, error: io::ErrorKind) -> KernelGap {
        let Self { name, modules, options, .. } = self;
        let detail = if modules.is_empty() { options } else { modules };
        let mut problem = format!("the kernel lacks {name} ({detail})");
        let modprobe = format!("run `modprobe -a {modules}` (in a container, on its host)");
        let fix = if matches!(self.trial, Trial::SendBuffer) {
            format!("run `sysctl -w {options}` on the container's host")
        } else if matches!(self.trial, Trial::WireguardOrTun) {
            format!("{modprobe}, or give this machine /dev/net/tun")
        } else if error == io::ErrorKind::PermissionDenied {
            problem = format!("the kernel does not let this node use {name}");
            "run the node in a virtual machine instead of a container".to_owned()
        } else if modules.is_empty() {
            format!("use a kernel with {options}")
        } else {
            format!("{modprobe}, or use a kernel with {options}")
        };
        KernelGap::new(function.is_essential(), format!("{problem}, needed for {}", function.name()), fix)
    }
}

/// An address reserved for documentation (RFC 5737).
const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 10));

/// nftables comes before the features that build on it.
pub(super) static FEATURES: [Feature; 21] = [
    Feature {
        name: "nftables",
        modules: "nf_tables",
        options: "CONFIG_NF_TABLES_INET",
        needed_by: &[Agent],
        trial: Trial::Table,
    },
    Feature {
        name: "packet sockets",
        modules: "af_packet",
        options: "CONFIG_PACKET",
        needed_by: &[Agent],
        trial: Trial::PacketSocket,
    },
    Feature {
        name: "overlayfs",
        modules: "overlay",
        options: "CONFIG_OVERLAY_FS",
        needed_by: &[Containers],
        trial: Trial::Overlay,
    },
    Feature {
        name: "bridges",
        modules: "bridge",
        options: "CONFIG_BRIDGE",
        needed_by: &[PodNetwork],
        trial: Trial::Bridge,
    },
    Feature {
        name: "veth pairs",
        modules: "veth",
        options: "CONFIG_VETH",
        needed_by: &[PodNetwork],
        trial: Trial::Veth,
    },
    Feature {
        name: "WireGuard",
        modules: "wireguard",
        options: "CONFIG_WIREGUARD",
        needed_by: &[Mesh],
        trial: Trial::WireguardOrTun,
    },
    Feature {
        name: "policy routing",
        modules: "",
        options: "CONFIG_IP_MULTIPLE_TABLES",
        needed_by: &[Mesh, Vips],
        trial: Trial::RoutingRule,
    },
    // A module of its own before Linux 5.17.
    Feature {
        name: "nftables counters",
        modules: "nft_counter",
        options: "CONFIG_NFT_COUNTER",
        needed_by: &[Mesh, Policies, Vips],
        trial: Trial::Chain(|| Chain::regular([Rule::always(Statement::Counter)])),
    },
    Feature {
        name: "connection tracking in nftables",
        modules: "nft_ct",
        options: "CONFIG_NFT_CT",
        needed_by: &[Services, Mesh, Policies, Vips],
        trial: Trial::Chain(|| accept_if(Test::CtState(CtState::NEW).into())),
    },
    Feature {
        name: "NAT in nftables",
        modules: "nft_chain_nat nft_nat",
        options: "CONFIG_NFT_NAT",
        needed_by: &[Services, PodNetwork, Vips],
        trial: Trial::Chain(|| {
            Chain::nat(Hook::Prerouting, 0, [Rule::always(Statement::Dnat(Nat::Address(ADDRESS)))])
        }),
    },
    Feature {
        name: "masquerading in nftables",
        modules: "nft_masq",
        options: "CONFIG_NFT_MASQ",
        needed_by: &[Services, PodNetwork],
        trial: Trial::Chain(|| {
            Chain::nat(Hook::Postrouting, 0, [Rule::always(Statement::Masquerade { fully_random: true })])
        }),
    },
    Feature {
        name: "route lookups in nftables",
        modules: "nft_fib_inet",
        options: "CONFIG_NFT_FIB_INET",
        needed_by: &[Services, Vips],
        trial: Trial::Chain(|| accept_if(Test::LocalDestination.into())),
    },
    Feature {
        name: "rejection in nftables",
        modules: "nft_reject_inet",
        options: "CONFIG_NFT_REJECT_INET",
        needed_by: &[Services, Policies, Vips],
        trial: Trial::Chain(|| {
            Chain::filter(Hook::Input, 0, [Rule::always(Statement::Reject(Reject::PortUnreachable))])
        }),
    },
    Feature {
        name: "random numbers in nftables",
        modules: "nft_numgen",
        options: "CONFIG_NFT_NUMGEN",
        needed_by: &[Services],
        trial: Trial::Chain(|| accept_if(Match::is(Selector::Random(2), Datum::Index(0)))),
    },
    Feature {
        name: "netlink access to connection tracking",
        modules: "nf_conntrack_netlink",
        options: "CONFIG_NF_CT_NETLINK",
        needed_by: &[Services, Policies, Vips],
        trial: Trial::Conntrack,
    },
    Feature {
        name: "logging in nftables",
        modules: "nft_limit nft_log nfnetlink_log",
        options: "CONFIG_NFT_LIMIT, CONFIG_NFT_LOG, CONFIG_NETFILTER_NETLINK_LOG",
        needed_by: &[Policies],
        trial: Trial::Log,
    },
    Feature {
        name: "nftables for links and bridges",
        modules: "nft_meta_bridge",
        options: "CONFIG_NF_TABLES_NETDEV, CONFIG_NF_TABLES_BRIDGE",
        needed_by: &[SourceChecks],
        trial: Trial::PortGuard,
    },
    // Recent kernels forbid this in a user namespace.
    Feature {
        name: "header rewriting in nftables",
        modules: "",
        options: "CONFIG_NF_TABLES",
        needed_by: &[HolePunching],
        trial: Trial::Chain(|| {
            Chain::regular([Rule::new([Match::protocol(protocol::UDP)], [Statement::SetUdpSourcePort(1)])])
        }),
    },
    Feature {
        name: "frame forwarding in nftables",
        modules: "nft_fwd_netdev",
        options: "CONFIG_NFT_FWD_NETDEV",
        needed_by: &[Handover],
        trial: Trial::FrameForwarder,
    },
    Feature {
        name: "VXLAN",
        modules: "vxlan",
        options: "CONFIG_VXLAN",
        needed_by: &[Tunnels],
        trial: Trial::Vxlan,
    },
    Feature {
        name: "large socket buffers",
        modules: "",
        options: "net.core.wmem_max=4194304",
        needed_by: &[LargeTables],
        trial: Trial::SendBuffer,
    },
];

fn accept_if(condition: Match) -> Chain {
    Chain::filter(Hook::Prerouting, 0, [Rule::new([condition], [Verdict::Accept.into()])])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_is_essential_only_if_a_duty_of_the_node_needs_it() {
        let is_essential = |modules: &str, duties: NodeDuties| {
            let feature = FEATURES.iter().find(|feature| feature.modules == modules).unwrap();
            let function = feature.needed_by.iter().find(|function| function.is_enabled(duties))?;
            Some(feature.gap(*function, io::ErrorKind::NotFound).is_essential)
        };
        let all = NodeDuties { pods: true, services: true, mesh: true };
        assert_eq!(is_essential("nft_fib_inet", all), Some(true));
        assert_eq!(is_essential("nft_fib_inet", NodeDuties { services: false, ..all }), Some(false));
        assert_eq!(is_essential("wireguard", NodeDuties { mesh: false, ..all }), None);
        assert_eq!(is_essential("overlay", NodeDuties { pods: false, ..all }), None);
        assert_eq!(is_essential("vxlan", all), Some(false));
        for feature in &FEATURES {
            assert!(feature.needed_by.is_sorted_by_key(|it| !it.is_essential()), "{}", feature.name);
        }
    }

    #[test]
    fn a_forbidden_feature_is_not_blamed_on_its_module() {
        let fix = |error| FEATURES[0].gap(Agent, error).fix;
        assert!(fix(io::ErrorKind::NotFound).contains("`modprobe -a nf_tables`"));
        assert!(!fix(io::ErrorKind::PermissionDenied).contains("modprobe"));
    }

    #[test]
    fn the_manual_lists_every_feature() {
        let page = include_str!("../../../../docs/install/requirements.md");
        for Feature { modules, options, .. } in &FEATURES {
            for name in modules.split_whitespace().chain(options.split(", ")) {
                assert!(page.contains(&format!("`{name}`")), "{name}");
            }
        }
    }
}
