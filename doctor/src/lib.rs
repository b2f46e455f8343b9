//! Observes and probes a cluster, and names the cause and the cure of what is wrong.
