//! Decides on which node each VIP belongs, and what has to be written to get it there. Pure.
//!
//! Start with `decide`, which calls the steps in the order of the groups below.

// What one decision leaves for the next.
mod allocations;
mod avoid;
mod damping;
pub(crate) mod memory;
mod trials;

// The VipConfig and the VipNetworks that are in force.
mod config;
mod marks;
mod networks;

// Which Service may have which address.
mod grants;
pub(crate) mod mdns;
mod pool;
mod sharing;

// Which node holds each address, and which nodes stand by.
mod allocate;
mod assignment;
mod endpoints;
mod groups;
pub(crate) mod move_reason;
mod quota;
mod rebalance;
mod successors;

// How the objects in the API have to change.
pub(crate) mod annotations;
pub(crate) mod changes;
mod egress;
mod guard;
pub(crate) mod names;
mod release;

// What users are told.
pub(crate) mod note;
mod outside;
pub(crate) mod report;

pub(crate) mod decide;
pub(crate) mod decision;
