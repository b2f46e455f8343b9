//! Which other nodes this node reaches, since when, and by what evidence.
//!
//! The agent publishes one [`Reachability`], and the proxy, DNS, gateways and VIPs subscribe to it. It comes from probes
//! that the peers' kernels answer, so it needs neither an API server nor the peer's agent.

mod view;

pub use view::{Peer, PeerState, Reachability};
