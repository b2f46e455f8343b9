//! What the node tells the cluster about drivers and volumes. Nothing is written while the API has it already.

pub(crate) mod drivers;
pub(crate) mod in_use;
