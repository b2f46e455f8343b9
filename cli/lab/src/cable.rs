//! The segments of a cluster's network, and the cables that connect members to them.

use crate::Member;

/// A layer-2 segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Segment {
    /// The network between nodes, servers and routers. For homes it is the internet.
    Lan,
    /// The network on which VIPs are announced.
    Public,
    /// The network behind a home's router.
    Home(u8),
}

impl Segment {
    /// The name of its bridge in the namespace `lan`.
    pub fn bridge(self) -> String {
        match self {
            Self::Lan => "br-lan".to_owned(),
            Self::Public => "br-public".to_owned(),
            Self::Home(number) => format!("br-home-{number}"),
        }
    }
}

/// A veth pair from a member to a bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cable {
    /// The member that it connects.
    pub member: Member,
    /// The segment that it leads to.
    pub segment: Segment,
}

impl Cable {
    /// The name of its end at the bridge, in the namespace `lan`.
    pub fn port(&self) -> String {
        match self.segment {
            Segment::Lan => format!("lan-{}", self.member),
            Segment::Public => format!("pub-{}", self.member),
            Segment::Home(number) => format!("h{number}-{}", self.member),
        }
    }

    /// The device at the member's end. A router is connected to its own home by its second device.
    pub fn device(&self) -> &'static str {
        match (&self.member, self.segment) {
            (_, Segment::Public) => "eth1",
            (Member::Home(own), Segment::Home(home)) if *own == home => "eth1",
            (_, Segment::Lan | Segment::Home(_)) => "eth0",
        }
    }
}
