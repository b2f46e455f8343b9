//! The VIPs, endpoints, namespaces and backups that behave differently from 0.5.0 on. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use kube::ResourceExt;
use litek8s_crds::backup::BackupConfigStatus;
use litek8s_crds::load_balancer::node_addresses;
use litek8s_crds::names;
use litek8s_doctor::inspect::is_public;
use litek8s_doctor::inspect::objects::{service_of, title, users};

use super::Present;
use super::notice::Notice;

pub(super) fn other_ports(present: &Present<'_>) -> Notice {
    let cluster = present.cluster;
    let unset =
        cluster.addresses.sorted().filter(|it| !it.annotations().contains_key(names::ANNOTATION_OTHER_PORTS));
    let subjects = unset.filter_map(|address| {
        // They were open only on a node that has an address of its own in the VIP's network.
        let network: IpNet = address.spec.virtual_cidr.parse().ok()?;
        node_addresses(cluster.nodes.named("", &address.spec.node)?).find(|own| network.contains(own))?;
        Some(format!("Service {} ({})", users(address).join(", "), network.addr()))
    });
    Notice::new(
        "A VIP answers only at its Service's ports, and no longer at those of its node, such as SSH and node ports.",
        subjects,
        format!(
            "To keep them open, run `kubectl -n NAMESPACE annotate service NAME {}=open`.",
            names::ANNOTATION_OTHER_PORTS
        ),
    )
}

pub(super) fn devices(present: &Present<'_>) -> Notice {
    let nodes = &present.cluster.nodes;
    let networks =
        nodes.iter().flat_map(|node| node.spec.iter().flat_map(|spec| spec.pod_cidrs.iter().flatten()));
    let networks = Vec::from_iter(networks.filter_map(|text| text.parse::<IpNet>().ok()));
    let is_device = |ip: &IpAddr| !is_public(*ip) && !networks.iter().any(|network| network.contains(ip));
    let endpoints = present
        .cluster
        .slices
        .sorted()
        .flat_map(|it| it.endpoints.iter().flatten().map(move |one| (it, one)));
    let subjects =
        endpoints.filter(|(_, endpoint)| endpoint.target_ref.is_none()).filter_map(|(slice, endpoint)| {
            let node = endpoint
                .node_name
                .as_ref()
                .filter(|name| nodes.complete().is_ok() && nodes.named("", name).is_none())?;
            let ip = endpoint.addresses.first()?.parse().ok().filter(is_device)?;
            Some(format!("Service {} ({ip} at {node}, in {})", service_of(slice)?, title(slice)))
        });
    Notice::new(
        "A hand-written endpoint with a private address gets no connections while its nodeName is no Node.",
        subjects,
        "To keep it, correct or remove its nodeName.",
    )
}

pub(super) fn shared_namespaces(present: &Present<'_>) -> Notice {
    let found = present.findings.iter().filter(|finding| finding.reason == "SharedNamespaceUnconfined");
    Notice::new(
        "A namespace that you share must refuse privileged pods. Until it does, `litek8s doctor` reports an error, and \
         the next `litek8s kubeconfig create` for it enforces the Pod Security level baseline, or refuses.",
        found.map(|finding| format!("{}: {}", finding.object, finding.message)),
        "To keep that access, label the namespace pod-security.kubernetes.io/enforce=privileged, give the person the \
         role view, and bind the role edit with `kubectl create rolebinding`.",
    )
}

fn backups<'a>(present: &Present<'a>) -> impl Iterator<Item = (String, &'a BackupConfigStatus)> + use<'a> {
    present.cluster.backup_configs.iter().filter_map(|config| Some((title(config), config.status.as_ref()?)))
}

pub(super) fn cluster_snapshots(present: &Present<'_>) -> Notice {
    let exposed = backups(present).filter(|(_, status)| {
        status.conditions.iter().any(|it| it.type_ == "KeysProtected" && it.status == "False")
    });
    Notice::new(
        "Without a SNAPSHOT_PASSPHRASE of its own in the backup Secret, the cluster's snapshot is no longer backed up. \
         Volumes still are.",
        exposed.map(|(config, _)| config),
        "To keep backing it up, run `litek8s backup init`, which adds a passphrase, and store the new recovery file.",
    )
}

pub(super) fn same_disk(present: &Present<'_>) -> Notice {
    let claims = backups(present).flat_map(|(_, status)| status.claims_on_same_disk());
    Notice::new(
        "A backup on its volume's own disk no longer counts as protection, so the alert ClaimWithoutBackup fires. It is \
         still taken.",
        claims.map(|claim| format!("PersistentVolumeClaim {claim}")),
        "No setting keeps the former status. Move the repository to another disk or machine.",
    )
}

pub(super) fn unread(present: &Present<'_>) -> Notice {
    let cluster = present.cluster;
    let failures = [
        ("Nodes", cluster.nodes.complete().err()),
        ("Namespaces", cluster.namespaces.complete().err()),
        ("Pods", cluster.pods.complete().err()),
        ("EndpointSlices", cluster.slices.complete().err()),
        ("VipConfigs", cluster.configs.complete().err()),
        ("VipNetworks", cluster.networks.complete().err()),
        ("VipAddresses", cluster.addresses.complete().err()),
        ("BackupConfigs", cluster.backup_configs.complete().err()),
    ];
    let kinds = failures.into_iter().filter_map(|(kind, failure)| Some(format!("the {kind}: {}", failure?)));
    Notice::new(
        "More may change, because the following could not be read.",
        BTreeSet::from_iter(present.unread.iter().cloned().chain(kinds)),
        "The upgrade guide, docs/operate/upgrades.md, lists all changes.",
    )
}
