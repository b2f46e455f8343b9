//! The Service proxy: cluster addresses, node ports and LoadBalancer ports.

mod options;

pub use options::ProxyOptions;
