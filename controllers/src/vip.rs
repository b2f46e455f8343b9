//! The VIP controller: decides which node holds which virtual IP of which Service.
//!
//! ```text
//! API ─► inputs ─► placement ─► writes ─► API
//! ```
//!
//! `inputs` reads the watched objects into one value. `placement` is pure: from that value and the memory of earlier
//! decisions, it derives changes with their reasons. `writes` carries them out. Each of the three imports only from those
//! before it, and `control` calls them in turn.

mod refusal;

pub(crate) mod inputs;
pub(crate) mod placement;
mod writes;

mod control;

#[cfg(test)]
pub(crate) mod fixture;

pub(crate) use control::VipController;
pub use inputs::{
    ConfigFact, EndpointFact, Freed, Inputs, Network, Objects, Terminating, Unnamed, named_pod_networks,
};
pub use placement::decide::decide;
pub use placement::decision::{Action, Decision, Plan};
pub use placement::memory::Memory;
pub use placement::move_reason::choice_of_node;
pub(crate) use placement::names::label;
pub use placement::note::{Note, NoteKind, Subject};
pub use placement::report::{AddressReport, AddressState, ConfigReport, NetworkReport, ServiceReport};
pub use refusal::Refusal;
pub(crate) use writes::metrics::VipMetrics;

pub use crate::runtime::Verdict;
