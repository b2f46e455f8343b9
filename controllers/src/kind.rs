//! The names of the controllers, and sets of them.

use std::collections::BTreeSet;

/// One of the suite's controllers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Vips,
    Gateways,
    Mesh,
    Policy,
}

pub(crate) type Kinds = BTreeSet<Kind>;

impl Kind {
    pub(crate) const ALL: [Kind; 4] = [Kind::Vips, Kind::Gateways, Kind::Mesh, Kind::Policy];

    /// The name of its flag, which also stands in the Lease.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Vips => "vips",
            Kind::Gateways => "gateways",
            Kind::Mesh => "mesh",
            Kind::Policy => "policy",
        }
    }
}
