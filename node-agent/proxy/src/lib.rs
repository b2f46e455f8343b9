//! The Service proxy: cluster addresses, node ports and LoadBalancer ports.
