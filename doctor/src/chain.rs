//! What one object depends on: from an Ingress or VIP over Services, workloads and pods to policies, volumes, nodes
//! and the Services that the pods call.
//! Objects are named by their titles, as in findings. Pure.

mod url;

use std::collections::{BTreeMap, BTreeSet};

use crate::inspect::first_line;
use crate::inspect::objects::{controller, is_client, placed_title, title, tls_secrets, users};
use anyhow::{Context, bail, ensure};
use kube::ResourceExt;
use litek8s_command::{KINDS, split_kind};

use crate::report::namespace_of;
use crate::workloads::Workload;
use crate::{Report, Snapshot, claims, ingresses, policies, services, workloads};

/// For each object, those that it names. Selectors are only evaluated along a chain, by [`selected_by`].
#[derive(Default)]
struct Graph(BTreeMap<String, Vec<String>>);

impl Graph {
    fn add(&mut self, object: String, needs: impl IntoIterator<Item = String>) {
        self.0.entry(object).or_default().extend(needs);
    }

    fn of(cluster: &Snapshot, workloads: &[Workload<'_>]) -> Self {
        let mut graph = Self::default();
        let node = |name: &String| format!("Node {name}");
        let controllers = ingresses::Controllers::new(cluster, workloads);
        for ingress in cluster.ingresses.iter() {
            let serving =
                controllers.of(ingress).into_iter().flat_map(|one| one.services.iter().chain(&one.workloads));
            let secrets = tls_secrets(ingress).into_iter().map(|key| format!("Secret {key}"));
            graph.add(title(ingress), serving.cloned().chain(secrets).chain(ingresses::services(ingress)));
        }
        cluster.tls_secrets.keys().for_each(|key| graph.add(format!("Secret {key}"), None));
        for address in cluster.addresses.iter() {
            let (spec, own) = (&address.spec, placed_title(address));
            for service in users(address) {
                graph.add(format!("Service {service}"), [own.clone()]);
            }
            graph.add(own, [format!("VipNetwork {}", spec.network), node(&spec.node)]);
        }
        for workload in workloads {
            graph.add(workload.title.clone(), workload.pods.iter().copied().map(title));
            if let Some(cron_job) = workloads::cron_job(cluster, workload.metadata) {
                graph.add(title(cron_job), [workload.title.clone()]);
            }
        }
        for pod in cluster.pods.iter() {
            let host = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()).map(node);
            graph.add(title(pod), claims::of(pod).chain(host));
        }
        for claim in cluster.claims.iter() {
            let volume =
                claim.spec.as_ref().and_then(|spec| cluster.volumes.named("", spec.volume_name.as_ref()?));
            graph.add(title(claim), volume.map(title));
        }
        for network in cluster.networks.iter() {
            let peers = cluster
                .bgp_peers
                .iter()
                .filter(|peer| network.spec.bgp.as_ref().is_some_and(|bgp| bgp.selects(&peer.name_any())));
            graph.add(title(network), peers.map(title));
        }
        for gateway in cluster.gateways.iter() {
            graph.add(title(gateway), cluster.gateway_pods(gateway).into_iter().map(title));
        }
        for peer in cluster.mesh_peers.iter() {
            graph.add(title(peer), peer.status.as_ref().map(|status| node(&status.relay)));
        }
        let ends = cluster.nodes.iter().map(title).chain(cluster.bgp_peers.iter().map(title));
        ends.chain(cluster.services.iter().map(title))
            .chain(cluster.cron_jobs.iter().map(title))
            .chain(cluster.volumes.iter().map(title))
            .chain(cluster.policies.iter().map(title))
            .for_each(|end| graph.add(end, None));
        graph
    }

    /// The objects of a namespace in the order of [`KINDS`], and those of other kinds that have a finding.
    fn all_in(&self, cluster: &Snapshot, report: &Report, namespace: &str) -> anyhow::Result<Vec<String>> {
        require(cluster, "Pod")?;
        let mut all = Vec::new();
        for (kind, _) in KINDS {
            let prefix = format!("{kind} {namespace}/");
            all.extend(self.0.keys().filter(|title| title.starts_with(&prefix)).cloned());
        }
        let own = format!("Namespace {namespace}");
        let known = BTreeSet::from_iter(all.clone());
        let mut failing = report.failing();
        failing.extend(report.chain_only.iter().map(|found| found.object.clone()));
        let failing = failing.into_iter().filter(|object| !known.contains(object));
        all.extend(failing.filter(|object| *object == own || namespace_of(object) == Some(namespace)));
        ensure!(!all.is_empty(), "nothing was found in the namespace {namespace:?}: see `litek8s tree`");
        Ok(all)
    }

    fn find(&self, cluster: &Snapshot, namespace: &str, target: &str) -> anyhow::Result<String> {
        let (word, _) = target
            .split_once('/')
            .with_context(|| format!("give KIND/NAME or a URL, such as svc/{target} or http://{target}"))?;
        let Some((kind, name)) = split_kind(target) else {
            let known: Vec<&str> = KINDS.iter().map(|(_, short)| *short).collect();
            bail!(
                "doctor cannot check objects of kind {word:?}: give a URL with its scheme, or one of {}",
                known.join(", ")
            );
        };
        require(cluster, kind)?;
        // A Deployment stands for its ReplicaSets.
        let set = cluster.replica_sets.named(namespace, name).filter(|_| kind == "ReplicaSet");
        let owner = set.and_then(|set| controller(&set.metadata)).filter(|owner| owner.kind == "Deployment");
        let (kind, name) = owner.map_or((kind, name), |owner| ("Deployment", owner.name.as_str()));
        let titles = [format!("{kind} {name}"), format!("{kind} {namespace}/{name}")];
        titles.into_iter().find(|title| self.0.contains_key(title)).with_context(|| {
            let (before, after) = (format!("{kind} "), format!("/{name}"));
            match self.0.keys().find_map(|title| title.strip_prefix(&before)?.strip_suffix(&after)) {
                Some(home) => format!("there is no {kind} {namespace}/{name}; add -n {home}"),
                None => {
                    format!(
                        "no {kind} {name} was found; run `kubectl get {} -A` to list them",
                        kind.to_lowercase()
                    )
                }
            }
        })
    }
}

/// An object of a kind that could not be listed must not be called missing.
fn require(cluster: &Snapshot, kind: &str) -> anyhow::Result<()> {
    let failure = match kind {
        "Ingress" => cluster.ingresses.complete().err(),
        "Service" => cluster.services.complete().err(),
        "Deployment" => cluster.deployments.complete().err(),
        "ReplicaSet" => cluster.replica_sets.complete().err(),
        "StatefulSet" => cluster.stateful_sets.complete().err(),
        "DaemonSet" => cluster.daemon_sets.complete().err(),
        "CronJob" => cluster.cron_jobs.complete().err(),
        "Job" => cluster.jobs.complete().err(),
        "Pod" => cluster.pods.complete().err(),
        "PersistentVolumeClaim" => cluster.claims.complete().err(),
        "Node" => cluster.nodes.complete().err(),
        "VipNetwork" => cluster.networks.complete().err(),
        "VipGateway" => cluster.gateways.complete().err(),
        "BgpPeer" => cluster.bgp_peers.complete().err(),
        "MeshPeer" => cluster.mesh_peers.complete().err(),
        _ => None,
    };
    failure.map_or(Ok(()), |failure| Err(litek8s_command::failure(failure.code, failure.message)))
}

/// The workloads and pods that a Service selects, or the policies and gateways that select a pod.
fn selected_by(cluster: &Snapshot, workloads: &[Workload<'_>], object: &str) -> Option<Vec<String>> {
    let (kind, key) = object.split_once(' ')?;
    let (namespace, name) = key.split_once('/')?;
    match kind {
        "Service" => {
            let service = cluster.services.named(namespace, name)?;
            let backing = workloads.iter().filter(|one| one.backs(service)).map(|one| one.title.clone());
            Some(backing.chain(services::selected(service, &cluster.pods).into_iter().map(title)).collect())
        }
        "Pod" => {
            let pod = cluster.pods.named(namespace, name)?;
            let gateways = cluster.gateways.iter().filter(|gateway| is_client(gateway, pod)).map(title);
            Some(policies::of(cluster, pod).into_iter().map(title).chain(gateways).collect())
        }
        _ => None,
    }
}

/// Narrows a report to the objects that `target`, a `KIND/NAME` or a URL, depends on, the nearest first.
/// Without a target, all objects of the namespace are followed.
pub(crate) fn follow(
    mut report: Report,
    cluster: &Snapshot,
    namespace: &str,
    target: Option<&str>,
) -> anyhow::Result<Report> {
    for text in target.into_iter().chain([namespace]) {
        let line = first_line(text);
        ensure!(line == text.trim(), "{line:?} is not a name or a URL: it has several lines, or is too long");
    }
    let workloads = workloads::all(cluster);
    let mut graph = Graph::of(cluster, &workloads);
    for (object, need) in std::mem::take(&mut report.needs) {
        graph.add(need.clone(), None);
        if let Some(needs) = graph.0.get_mut(&object) {
            needs.push(need);
        }
    }
    let roots = if let Some(target) = target.filter(|target| target.contains("://")) {
        let (entry, route) = url::entry(cluster, namespace, target)?;
        if let (Some((ingress, backend)), Some(needs)) = (route, graph.0.get_mut(&entry)) {
            let backends: BTreeSet<String> = ingresses::services(ingress).collect();
            needs.retain(|need| !backends.contains(need));
            needs.push(ingresses::service_title(ingress, backend));
            ingresses::keep_backend(cluster, ingress, backend, &mut report);
        }
        vec![entry]
    } else if let Some(target) = target {
        vec![graph.find(cluster, namespace, target)?]
    } else {
        graph.all_in(cluster, &report, namespace)?
    };
    let (mut seen, mut next) = (BTreeSet::from_iter(roots.clone()), 0_usize);
    let mut chain = Vec::from_iter(roots.into_iter().map(|root| (root, None::<String>)));
    while let Some((object, _)) = chain.get(next).cloned() {
        let mut needs = selected_by(cluster, &workloads, &object).unwrap_or_default();
        needs.extend(graph.0.get(&object).into_iter().flatten().cloned());
        // What does not exist is a finding of the object that names it.
        needs.retain(|need| graph.0.contains_key(need) && seen.insert(need.clone()));
        chain.extend(needs.into_iter().map(|need| (need, Some(object.clone()))));
        next += 1;
    }
    Ok(report.narrow(chain))
}
