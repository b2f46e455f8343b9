//! Finds the VIPs for a device's `AllowedIPs`: the pools, so that later Services need no new configuration, and the VIPs
//! outside them. A LAN as a whole is never routed into the tunnel, because the relay passes nothing else of it.

use std::fmt::Debug;
use std::net::IpAddr;

use anyhow::Context;
use ipnet::{IpNet, Ipv4Subnets, Ipv6Subnets};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::serde::de::DeserializeOwned;
use kube::api::ListParams;
use kube::{Api, Client, Resource};
use litek8s_crds::{VipAddress, VipNetwork};

/// A pool may span addresses that are never given out. The device goes on reaching these without the tunnel: routers,
/// nodes, and `others`.
pub(crate) async fn networks(client: &Client, others: Vec<IpAddr>) -> anyhow::Result<Vec<IpNet>> {
    let networks = Vec::from_iter(list::<VipNetwork>(client).await?.iter().map(VipNetwork::completed));
    if networks.is_empty() {
        return Ok(Vec::new());
    }
    let pools = networks.iter().flat_map(|network| &network.pool).filter_map(|entry| subnets(entry));
    let placed = list::<VipAddress>(client).await?.into_iter();
    let placed = placed.filter_map(|vip| Some(vip.spec.virtual_cidr.parse::<IpNet>().ok()?.addr().into()));
    let nodes = list::<Node>(client).await?.into_iter().filter_map(|node| node.status?.addresses).flatten();
    let routers = networks.iter().map(|network| network.gateway_ip.clone());
    let machines = nodes.map(|node| node.address).chain(routers).filter_map(|text| text.parse().ok());
    let excluded: Vec<IpAddr> = machines.chain(others).collect();
    let all = IpNet::aggregate(&pools.flatten().chain(placed).collect());
    Ok(all.into_iter().flat_map(|network| without(network, &excluded)).collect())
}

/// Nothing, if the cluster does not have the kind.
async fn list<K>(client: &Client) -> anyhow::Result<Vec<K>>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    match Api::<K>::all(client.clone()).list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(Vec::new()),
        listed => Ok(listed.with_context(|| format!("failed to list {}", K::plural(&())))?.items),
    }
}

/// Reads an entry of a pool: a network, `FIRST-LAST` or one address.
fn subnets(entry: &str) -> Option<Vec<IpNet>> {
    if let Ok(network) = entry.parse() {
        return Some(vec![network]);
    }
    let (first, last) = entry.split_once('-').unwrap_or((entry, entry));
    match (first.parse().ok()?, last.parse().ok()?) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            Some(Ipv4Subnets::new(first, last, 0).map(IpNet::V4).collect())
        }
        (IpAddr::V6(first), IpAddr::V6(last)) => {
            Some(Ipv6Subnets::new(first, last, 0).map(IpNet::V6).collect())
        }
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => None,
    }
}

/// The fewest networks that cover `network` except for these addresses.
fn without(network: IpNet, excluded: &[IpAddr]) -> Vec<IpNet> {
    if !excluded.iter().any(|address| network.contains(address)) {
        return vec![network];
    }
    let halves = network.subnets(network.prefix_len() + 1).into_iter().flatten();
    halves.flat_map(|half| without(half, excluded)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_is_covered_exactly_and_without_machines() {
        let machines = ["192.0.2.1".parse().unwrap(), "2001:db8::1".parse().unwrap()];
        for (entry, expected) in [
            ("192.0.2.50-192.0.2.59", "[192.0.2.50/31, 192.0.2.52/30, 192.0.2.56/30]"),
            ("192.0.2.0/29", "[192.0.2.0/32, 192.0.2.2/31, 192.0.2.4/30]"),
            ("2001:db8::1-2001:db8::3", "[2001:db8::2/127]"),
            ("192.0.2.7", "[192.0.2.7/32]"),
            ("192.0.2.9-192.0.2.7", "[]"),
            ("192.0.2.7-::1", "[]"),
        ] {
            let all = subnets(entry).into_iter().flatten().flat_map(|network| without(network, &machines));
            assert_eq!(format!("{:?}", Vec::from_iter(all)), expected);
        }
    }
}
