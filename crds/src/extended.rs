//! The kinds that have gained fields since their Rust types were released.
//!
//! A released struct has only public fields, so it cannot grow. The definition of such a kind comes from its successor
//! here. The type at the crate's root reads the same objects, and does not see the added fields.

mod vip_gateway;
pub use vip_gateway::{ClientsOnNode, GatewayClients, GatewayOnNode, VipGateway, VipGatewaySpec};

mod vip_network;
pub use vip_network::{AdvertiseFrom, BgpAdvertisement, NodeGateway, VipNetwork, VipNetworkSpec};
