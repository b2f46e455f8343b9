//! Pods on a node that is simulated in virtual time.

mod laws;
mod node;
mod probes;
mod restarts;
mod starting;
mod termination;
