//! The kind of NAT or firewall in front of a node, which is the reason of its condition
//! [`CONDITION_BEHIND_NAT`](crate::names::CONDITION_BEHIND_NAT).
//!
//! # Reasons: Nodes
//!
//! - `Open`, `Firewalled`: Any host reaches the node, or a firewall without NAT admits only replies.
//! - `EndpointIndependent`, `EndpointDependent`: The node's NAT uses one external port, or another for each
//!   destination (a symmetric NAT).
//! - `UDPBlocked`: Outgoing UDP is blocked.

/// Classifies a NAT by its mapping behaviour (RFC 4787 §4.1) and by which packets it lets in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum NatClass {
    /// Not determined yet.
    #[default]
    Unknown,
    /// Any host can reach the node: there is no NAT, or a full cone NAT or a port forward.
    Open,
    /// A stateful firewall without NAT: peers see the node's own address and port, but only replies get in.
    Firewalled,
    /// Endpoint-independent mapping: the NAT uses one external port for all destinations.
    Easy,
    /// Endpoint-dependent mapping: the NAT uses another external port for each destination.
    Hard,
    /// Outgoing UDP is blocked.
    UdpBlocked,
}

impl NatClass {
    const ALL: [(Self, &str); 6] = [
        (Self::Unknown, "Unknown"),
        (Self::Open, "Open"),
        (Self::Firewalled, "Firewalled"),
        (Self::Easy, "EndpointIndependent"),
        (Self::Hard, "EndpointDependent"),
        (Self::UdpBlocked, "UDPBlocked"),
    ];

    /// The reason of the condition.
    pub fn reason(self) -> &'static str {
        Self::ALL.iter().find(|(class, _)| *class == self).map_or("Unknown", |(_, reason)| reason)
    }

    /// The class with this reason; [`NatClass::Unknown`] if the reason is not known.
    pub fn of_reason(reason: &str) -> Self {
        Self::ALL.iter().find(|(_, name)| *name == reason).map(|(class, _)| *class).unwrap_or_default()
    }

    /// The status of the condition.
    pub fn status(self) -> &'static str {
        match self {
            Self::Open => "False",
            Self::Unknown => "Unknown",
            Self::Firewalled | Self::Easy | Self::Hard | Self::UdpBlocked => "True",
        }
    }

    /// The message of the condition: what the class means and what to do about it.
    pub fn message(self) -> &'static str {
        match self {
            Self::Unknown => "not known yet: detection needs answers from two nodes with public addresses",
            Self::Open => "other nodes reach this one directly",
            Self::Firewalled => "a firewall admits only replies; other nodes reach this one by hole punching",
            Self::Easy => "the router uses one public port for all destinations; hole punching works",
            Self::Hard => {
                "the router uses a different public port for each destination (symmetric NAT): forward \
                 the UDP port on the router so that all nodes can reach this node directly"
            }
            Self::UdpBlocked => {
                "outbound UDP is blocked on this network: allow outbound traffic to the WireGuard port"
            }
        }
    }
}
