//! The scenarios that are measured, one per file.

mod add_ons;
mod api;
mod api_vip;
mod comparison;
mod definitions;
mod failover;
mod fanout;
mod ha;
mod keepalived;
mod mesh;
mod mesh_scale;
mod mesh_throughput;
mod moves;
mod objects;
mod policy_compiler;
mod prober;
mod real_objects;
mod scale;
mod throughput;
mod vip;
mod watch_list;
mod wireguard_go;

pub(crate) use add_ons::add_ons;
pub(crate) use api::api;
pub(crate) use api_vip::api_vip;
pub(crate) use failover::failover;
pub(crate) use ha::ha;
pub(crate) use mesh::mesh;
pub(crate) use mesh_scale::mesh_scale;
pub(crate) use mesh_throughput::mesh_throughput;
pub(crate) use moves::moves;
pub(crate) use policy_compiler::policy_compiler;
pub(crate) use real_objects::real_objects;
pub(crate) use scale::scale;
pub(crate) use vip::vip;
