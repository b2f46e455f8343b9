//! The object that answers a URL. No name is resolved, and no request is sent. Pure.

use std::net::IpAddr;

use crate::inspect::objects::{ports, title};
use anyhow::{Context, ensure};
use http::Uri;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressServiceBackend};
use litek8s_crds::policy::{Port, Protocol};

use super::require;
use crate::{Snapshot, services};

/// The title of a Service, or that of an Ingress with the backend of its matching rule.
type Entry<'a> = (String, Option<(&'a Ingress, &'a IngressServiceBackend)>);

pub(super) fn entry<'a>(cluster: &'a Snapshot, namespace: &str, text: &str) -> anyhow::Result<Entry<'a>> {
    let url: Uri = text.parse().with_context(|| format!("{text:?} is not a valid URL"))?;
    let host = url.host().unwrap_or_default().trim_matches(['[', ']', '.']).to_lowercase();
    let number = url.port_u16().unwrap_or(if url.scheme_str() == Some("https") { 443 } else { 80 });
    let protocol = if url.scheme_str() == Some("udp") { Protocol::Udp } else { Protocol::Tcp };
    require(cluster, "Service")?;
    let service = match (host.parse::<IpAddr>(), &Vec::from_iter(host.split('.'))[..]) {
        (Ok(address), _) => {
            let port = Port { protocol, number };
            let missing = || {
                format!(
                    "no Service was found at {address} on {port}; `kubectl get services -A` lists their addresses"
                )
            };
            return Ok((title(cluster.service_at(address, port).with_context(missing)?), None));
        }
        (Err(_), [name]) => cluster.services.named(namespace, name),
        (Err(_), [name, namespace] | [name, namespace, "svc", ..]) => cluster.services.named(namespace, name),
        (Err(_), _) => None,
    };
    if let Some(service) = service {
        require_port(service, number)?;
        return Ok((title(service), None));
    }
    require(cluster, "Ingress")?;
    by_ingress(cluster, &host, url.path()).with_context(|| {
        format!(
            "no Ingress was found with a rule for {host}{}; `kubectl describe ingress -A` lists the rules",
            url.path()
        )
    })
}

/// A name without a cluster IP leads to every port.
fn require_port(service: &Service, number: u16) -> anyhow::Result<()> {
    let offered = Vec::from_iter(ports(service).map(|port| port.port.to_string()));
    ensure!(
        !services::has_cluster_ip(service) || offered.contains(&number.to_string()),
        "{} has no port {number}: connect to {}",
        title(service),
        offered.join(" or ")
    );
    Ok(())
}

/// The most specific host wins, then the longest path; a default backend comes last.
fn by_ingress<'a>(cluster: &'a Snapshot, host: &str, path: &str) -> Option<Entry<'a>> {
    let wildcard = format!("*.{}", host.split_once('.').map_or("", |(_, domain)| domain));
    let mut matching = Vec::new();
    for ingress in cluster.ingresses.iter() {
        let Some(spec) = &ingress.spec else { continue };
        matching.extend(spec.default_backend.as_ref().map(|backend| (None, ingress, backend)));
        for rule in spec.rules.iter().flatten() {
            let own = rule.host.as_deref().unwrap_or_default();
            let Some(rank) = ["", wildcard.as_str(), host].iter().position(|one| *one == own) else {
                continue;
            };
            for entry in rule.http.iter().flat_map(|http| &http.paths).filter(|entry| matches(entry, path)) {
                let rank = (rank, entry.path.as_ref().map(String::len), entry.path_type == "Exact");
                matching.push((Some(rank), ingress, &entry.backend));
            }
        }
    }
    let (_, ingress, backend) = matching.into_iter().max_by_key(|(rank, ..)| *rank)?;
    Some((title(ingress), backend.service.as_ref().map(|service| (ingress, service))))
}

fn matches(entry: &HTTPIngressPath, path: &str) -> bool {
    let own = entry.path.as_deref().unwrap_or_default();
    match entry.path_type.as_str() {
        "Exact" => path == own,
        "Prefix" => path
            .strip_prefix(own.trim_end_matches('/'))
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
        _ => path.starts_with(own),
    }
}
