//! The mesh, its relays and the VIPs, which the controllers' own code judges; and whether a controller runs.

use jiff::SignedDuration;
use kube::ResourceExt;
use litek8s_controllers::inspect::objects::{is_client, placed_title, title, users};
use litek8s_controllers::inspect::request::Failure;
use litek8s_controllers::inspect::{MeshDiagnosis, Reported, VipDiagnosis};
use litek8s_crds::MeshPeer;

use crate::services::served;
use crate::{Area, Finding, Report, Severity, Snapshot};

/// The Lease of the suite's leading controller.
const CONTROLLERS_LEASE: &str = "netwrangler-controllers";
/// Many times the interval of its renewals, because two machines' clocks are compared.
const MAX_LEASE_AGE: SignedDuration = SignedDuration::from_secs(60);

pub(crate) fn check_mesh(cluster: &Snapshot, report: &mut Report) {
    let Some(nodes) = report.need(&cluster.nodes, Area::Mesh, "the mesh and its relays") else { return };
    let MeshDiagnosis { members, relays, direct, relayed, broken, unknown, .. } = cluster.mesh;
    if members == 0 {
        report.summarize(Area::Mesh, "no node is in it");
        report.summarize(Area::Relays, "not in use");
    } else {
        let unknown = if unknown > 0 { format!(", {unknown} unknown") } else { String::new() };
        let pairs = format!("{direct} direct, {relayed} relayed, {broken} broken{unknown}");
        report.summarize(Area::Mesh, format!("{members} of {} nodes; pairs: {pairs}", nodes.len()));
        report.summarize(Area::Relays, format!("{relays} of {members} nodes may relay"));
    }
    if broken > 0 {
        report.degrade(Area::Mesh, Severity::Error);
    } else if unknown > 0 {
        report.degrade(Area::Mesh, Severity::Unchecked);
    }
    report.findings.extend_from_slice(&cluster.mesh.findings);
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

/// `built_in` says that the controllers run in the API servers.
pub(crate) fn check_vips(
    vips: Result<VipDiagnosis, Failure>,
    cluster: &Snapshot,
    built_in: bool,
    report: &mut Report,
) {
    let VipDiagnosis { in_use, requested, ready, mut findings, .. } = match vips {
        Ok(vips) => vips,
        Err(failure) => return report.add(failure.unchecked(Area::Vips, "VIPs, gateways and agents")),
    };
    findings.retain(|finding| finding.area != Area::Nodes);
    if in_use {
        report.summarize(Area::Vips, format!("{ready} of {requested} ready"));
        summarize_uses(cluster, report);
    } else {
        report.summarize(Area::Vips, "not in use");
        // What is missing is not missed, but a Service may have been meant to ask.
        findings.retain(|finding| {
            finding.area != Area::Vips || ["NotAsked", "UnknownLabelValue"].contains(&&*finding.reason)
        });
    }
    for finding in findings {
        let causes = causes(cluster, &finding);
        report.add(finding.following(causes));
    }
    report.findings.extend(cluster.gateways.iter().filter_map(|gateway| cluster.unready_gateway(gateway)));
    if in_use && !built_in {
        check_controller(cluster, report);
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
            peers.filter(|peer| finding.message.contains(&format!("{peer}:"))).collect()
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
        report.summarize(Area::Vips, format!("gateways' clients: {count}"));
    }
}

/// Statuses stay as they are when the last controller ends, so they cannot show that.
fn check_controller(cluster: &Snapshot, report: &mut Report) {
    let Some(leases) = report.need(&cluster.leases, Area::Vips, "the controllers") else { return };
    let own = leases.iter().filter(|lease| lease.name_any() == CONTROLLERS_LEASE);
    let renewed = own.filter_map(|lease| Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)).max();
    if let Some(renewed) = renewed.filter(|renewed| cluster.now.duration_since(*renewed) > MAX_LEASE_AGE) {
        let message = format!("it was last renewed at {renewed:.0}: no VIP is placed or moved");
        let object = format!("Lease {CONTROLLERS_LEASE}");
        let finding = Finding::new(Severity::Error, Area::Vips, object, "NoController", message);
        report.add(finding.with_cure("see the pods and the log of the controllers' Deployment"));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster, found};

    #[test]
    fn what_vips_need_is_missed_only_where_they_are_used() {
        let mut cluster = cluster(&[]);
        let lease = json!({"metadata": {"name": CONTROLLERS_LEASE}, "spec": {"renewTime": "2026-01-01T00:00:00.000000Z"}});
        cluster.leases = all(json!([lease]));
        let check = |in_use, built_in| {
            let mut vips = VipDiagnosis::default();
            vips.in_use = in_use;
            vips.findings.push(Finding::new(
                Severity::Error,
                Area::Vips,
                "VipConfig default",
                "NoConfig",
                "",
            ));
            found(|report| check_vips(Ok(vips), &cluster, built_in, report))
        };
        assert_eq!(check(false, false), [""; 0]);
        assert_eq!(check(true, true), ["WRONG VipConfig default: NoConfig"]);
        assert_eq!(check(true, false)[1], "WRONG Lease netwrangler-controllers: NoController");
    }
}
