//! The life cycle of one pod on its node, as a state machine. It has no clock, file or process: time is an argument.
//!
//! ```text
//! Event ──handle──► PodState ──sync(spec, now)──► Actions, and when to sync again
//!                       └──status(spec, now)──► PodStatus
//! ```
//!
//! [`PodState::sync`] is level-triggered: it compares the spec with the state and asks for what is missing. Each action
//! that has a result is answered by an [`Event`]. The state can be stored; what was in flight is not, and is asked for
//! again.

mod action;
mod event;
mod spec;
mod state;

mod backoff;
mod probe;
mod resize;
mod restart_all;
mod start;
mod stop;
mod sync;

mod conditions;
mod status;

#[cfg(test)]
mod tests;

pub use action::{Action, Hook, Plan, Record};
pub use conditions::{CONDITION_TYPES, ResizePending};
pub use event::{Event, Exit, Failure, Kill, PulledImage};
pub use probe::{ProbeKind, ProbeResult};
pub use spec::container;
pub use state::{Instance, PodState, container_id};
pub use status::StatusContext;
