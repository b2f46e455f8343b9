//! What all control loops do alike: work queues, label matching, backoff, timeouts by round trips, and the transition
//! time of a condition. It also has the text forms that must equal those of Kubernetes, such as a resource's
//! [`quantity`].
//!
//! It has no dependency, clock or randomness, so that the pure crates and the daemons can both use it.

pub mod backoff;
pub mod condition;
pub mod quantity;
pub mod rtt;
pub mod selector;
pub mod strconv;
pub mod work_queue;
