//! Finds the cluster's Service networks and its DNS server.

use std::net::IpAddr;

use anyhow::{Context, ensure};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::api::ListParams;
use kube::{Api, Client};
use litek8s_daemon::errln;

pub(crate) async fn networks(client: &Client) -> anyhow::Result<Vec<IpNet>> {
    const UNKNOWN: &str = "failed to find the Service networks: specify them with --service-cidr";
    let listed =
        Api::<ServiceCIDR>::all(client.clone()).list(&ListParams::default()).await.context(UNKNOWN)?;
    let cidrs = listed.items.into_iter().filter_map(|object| object.spec?.cidrs).flatten();
    let networks: Vec<IpNet> = cidrs.filter_map(|cidr| cidr.parse().ok()).collect();
    ensure!(!networks.is_empty(), UNKNOWN);
    Ok(networks)
}

pub(crate) async fn dns(client: &Client) -> anyhow::Result<Vec<IpAddr>> {
    let service = Api::<Service>::namespaced(client.clone(), "kube-system").get_opt("kube-dns").await;
    let service = service.context(
        "failed to read the Service kube-system/kube-dns (pass --no-dns to continue without cluster DNS)",
    )?;
    let addresses = service.and_then(|service| service.spec?.cluster_ips).unwrap_or_default();
    if addresses.is_empty() {
        errln!("cluster names will not resolve: there is no Service kube-system/kube-dns");
    }
    Ok(addresses.iter().filter_map(|address| address.parse().ok()).collect())
}
