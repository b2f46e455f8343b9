//! Enforces network policies on a node, in nftables.
