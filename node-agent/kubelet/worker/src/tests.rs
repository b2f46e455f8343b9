//! Pods on a node that is simulated in virtual time.

mod laws;
mod node;
mod probes;
mod restart_all;
mod restarts;
mod starting;
mod termination;
