//! The mesh, its relays and the VIPs, which the controllers' own code judges.

mod path_faults;

use crate::inspect::objects::{is_client, placed_title, title, users};
use crate::inspect::request::Failure;
use crate::inspect::{MeshDiagnosis, Reported, VipDiagnosis};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::{MeshPeer, names};

use crate::events::mentions;
use crate::evidence::networks::Networks;
use crate::report::NOT_IN_USE;
use crate::services::served;
use crate::{Area, Finding, Report, Severity, Snapshot};

pub(crate) fn check_mesh(cluster: &Snapshot, networks: &Networks, report: &mut Report) {
    let Some(nodes) = report.need(&cluster.nodes, Area::Mesh, "the mesh and its relays") else { return };
    let MeshDiagnosis { members, relays, direct, relayed, broken, unknown, .. } = cluster.mesh;
    if members == 0 {
        report.summarize(Area::Mesh, "no node is in the mesh");
        report.summarize(Area::Relays, "not in use");
    } else {
        let unknown = if unknown > 0 { format!(", {unknown} unknown") } else { String::new() };
        let pairs = format!("{direct} direct, {relayed} relayed, {broken} broken{unknown}");
        report.summarize(Area::Mesh, format!("{members} of {} nodes; pairs: {pairs}", nodes.len()));
        report.summarize(Area::Relays, format!("{relays} of {members} nodes can relay"));
    }
    if broken > 0 {
        report.degrade(Area::Mesh, Severity::Error);
    } else if unknown > 0 {
        report.degrade(Area::Mesh, Severity::Unchecked);
    }
    for (position, finding) in cluster.mesh.findings.iter().cloned().enumerate() {
        report.add(match cluster.mesh.suspects.get(&position) {
            Some(pair) => path_faults::explain(cluster, networks, pair, finding),
            None => finding,
        });
    }
    report.findings.extend(nodes.iter().filter_map(unknown_relay_value));
    if let Some(peers) =
        report.need(&cluster.mesh_peers, Area::Mesh, "MeshPeers").filter(|peers| !peers.is_empty())
    {
        let connected = peers
            .iter()
            .filter_map(|peer| peer.condition(MeshPeer::CONNECTED))
            .filter(|one| one.status == "True");
        report.summarize(Area::Mesh, format!("{} of {} peers connected", connected.count(), peers.len()));
        report.findings.extend(peers.iter().flat_map(Reported::findings));
    }
}

fn unknown_relay_value(node: &Node) -> Option<Finding> {
    let label = names::LABEL_RELAY;
    let value = node.labels().get(label).filter(|value| !["true", "false"].contains(&value.as_str()))?;
    let message = format!("the label {label} has the unknown value {value:?}; set it to true or false");
    Some(Finding::new(Severity::Warning, Area::Relays, title(node), "UnknownLabelValue", message))
}

pub(crate) fn check_vips(vips: Result<VipDiagnosis, Failure>, cluster: &Snapshot, report: &mut Report) {
    let VipDiagnosis { in_use, requested, ready, mut findings, .. } = match vips {
        Ok(vips) => vips,
        Err(failure) => return report.add(failure.unchecked(Area::Vips, "VIPs, gateways and agents")),
    };
    findings.retain(|finding| finding.area != Area::Nodes);
    if in_use {
        report.summarize(Area::Vips, format!("{ready} of {requested} ready"));
        summarize_uses(cluster, report);
    } else {
        report.summarize(Area::Vips, NOT_IN_USE);
        // What is missing is not missed, but a Service may have been meant to ask.
        findings.retain(|finding| {
            finding.area != Area::Vips || ["NotAsked", "UnknownLabelValue"].contains(&&*finding.reason)
        });
    }
    for finding in findings {
        let causes = causes(cluster, &finding);
        report.add(finding.following(causes));
    }
}

/// The objects whose findings would explain one about a VIP or a gateway.
fn causes(cluster: &Snapshot, finding: &Finding) -> Vec<String> {
    let name = finding.object.split_once(' ').map_or("", |(_, name)| name);
    match finding.reason.as_str() {
        // The check of the Services has said why.
        "NoReadyEndpoint" if !served(&cluster.slices).contains(name) => vec![finding.object.clone()],
        "NoPod" => cluster
            .gateways
            .named("", name)
            .into_iter()
            .flat_map(|gateway| cluster.gateway_pods(gateway))
            .map(title)
            .collect(),
        "Pending" => {
            let own =
                cluster.addresses.iter().filter(|address| users(address).iter().any(|user| user == name));
            own.map(placed_title).collect()
        }
        "NoBgpSession" | "NodesCannotServe" | "NotPlaced" => {
            let peers = cluster.bgp_peers.iter().map(title);
            peers.filter(|peer| mentions(&finding.message, peer)).collect()
        }
        _ => Vec::new(),
    }
}

fn summarize_uses(cluster: &Snapshot, report: &mut Report) {
    if let shared @ 1.. = cluster.addresses.iter().filter(|address| address.services().len() > 1).count() {
        report.summarize(Area::Vips, format!("{shared} shared"));
    }
    report.need(&cluster.bgp_peers, Area::Vips, "BgpPeers");
    for peer in cluster.bgp_peers.iter() {
        if let Some(status) = peer.status.as_ref().filter(|status| !status.sessions.is_empty()) {
            report
                .summarize(Area::Vips, format!("{} BGP sessions with {}", status.sessions, peer.name_any()));
        }
    }
    let clients =
        cluster.pods.iter().filter(|pod| cluster.gateways.iter().any(|gateway| is_client(gateway, pod)));
    if let count @ 1.. = clients.count() {
        report.summarize(Area::Vips, format!("gateway clients: {count}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{cluster, found};

    #[test]
    fn what_vips_need_is_missed_only_where_they_are_used() {
        let check = |in_use| {
            let mut vips = VipDiagnosis { in_use, ..VipDiagnosis::default() };
            vips.findings.push(Finding::new(
                Severity::Error,
                Area::Vips,
                "VipConfig default",
                "NoConfig",
                "",
            ));
            found(|report| check_vips(Ok(vips), &cluster(&[]), report))
        };
        assert_eq!(check(false), [""; 0]);
        assert_eq!(check(true), ["error VipConfig default: NoConfig"]);
    }
}
