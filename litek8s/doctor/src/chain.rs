//! What one object depends on: from an Ingress or VIP over Services, workloads and pods to policies, volumes and nodes.
//! Objects are named by their titles, as in findings. Pure.

mod url;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail};
use kube::ResourceExt;
use litek8s_cli::{KINDS, split_kind};
use litek8s_controllers::inspect::objects::{controller, is_client, placed_title, title, tls_secrets, users};

use crate::{Snapshot, claims, ingresses, policies, services, workloads};

/// For each object, those that it depends on directly.
#[derive(Default)]
struct Graph(BTreeMap<String, Vec<String>>);

impl Graph {
    fn add(&mut self, object: String, needs: impl IntoIterator<Item = String>) {
        self.0.entry(object).or_default().extend(needs);
    }

    fn of(cluster: &Snapshot) -> Self {
        let (mut graph, workloads) = (Self::default(), workloads::all(cluster));
        let node = |name: &String| format!("Node {name}");
        let controllers = ingresses::Controllers::new(cluster, &workloads);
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
        for service in cluster.services.iter() {
            let backing = workloads.iter().filter(|one| one.backs(service)).map(|one| one.title.clone());
            graph.add(
                title(service),
                backing.chain(services::selected(service, &cluster.pods).into_iter().map(title)),
            );
        }
        for cron_job in cluster.cron_jobs.iter() {
            let uid = cron_job.metadata.uid.as_ref();
            let jobs = workloads.iter().filter(|one| controller(one.metadata).map(|owner| &owner.uid) == uid);
            graph.add(title(cron_job), jobs.map(|job| job.title.clone()));
        }
        workloads.into_iter().for_each(|one| graph.add(one.title, one.pods.into_iter().map(title)));
        for pod in cluster.pods.iter() {
            let host = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()).map(node);
            let gateways = cluster.gateways.iter().filter(|gateway| is_client(gateway, pod)).map(title);
            graph.add(
                title(pod),
                policies::of(cluster, pod)
                    .into_iter()
                    .map(title)
                    .chain(gateways)
                    .chain(claims::of(pod))
                    .chain(host),
            );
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
        ends.chain(cluster.volumes.iter().map(title))
            .chain(cluster.policies.iter().map(title))
            .for_each(|end| graph.add(end, None));
        graph
    }

    fn find(&self, namespace: &str, target: &str) -> anyhow::Result<String> {
        let (word, _) = target
            .split_once('/')
            .with_context(|| format!("give KIND/NAME or a URL, such as svc/{target} or http://{target}"))?;
        let Some((kind, name)) = split_kind(target) else {
            let known: Vec<&str> = KINDS.iter().map(|(_, short)| *short).collect();
            bail!("doctor does not follow {word:?}: give one of {}", known.join(", "));
        };
        let titles = [format!("{kind} {name}"), format!("{kind} {namespace}/{name}")];
        titles.into_iter().find(|title| self.0.contains_key(title)).with_context(|| {
            let (before, after) = (format!("{kind} "), format!("/{name}"));
            match self.0.keys().find_map(|title| title.strip_prefix(&before)?.strip_suffix(&after)) {
                Some(home) => format!("there is no {kind} {namespace}/{name}; add -n {home}"),
                None => format!(
                    "no {kind} {name} was found; `kubectl get {} -A` shows those that you may list",
                    kind.to_lowercase()
                ),
            }
        })
    }
}

/// The objects that `target`, a `KIND/NAME` or a URL, depends on, the nearest first.
pub(crate) fn follow(cluster: &Snapshot, namespace: &str, target: &str) -> anyhow::Result<Vec<String>> {
    let mut graph = Graph::of(cluster);
    let start = if target.contains("://") {
        let (entry, backend) = url::entry(cluster, namespace, target)?;
        if let (Some(backend), Some(needs)) = (backend, graph.0.get_mut(&entry)) {
            let ingress = cluster.ingresses.iter().filter(|ingress| title(*ingress) == entry);
            let backends: BTreeSet<String> = ingress.flat_map(ingresses::services).collect();
            needs.retain(|need| *need == backend || !backends.contains(need));
        }
        entry
    } else {
        graph.find(namespace, target)?
    };
    let (mut chain, mut seen, mut next) = (vec![&start], BTreeSet::from([&start]), 0_usize);
    while let Some(&object) = chain.get(next) {
        // What does not exist is a finding of the object that names it.
        chain.extend(
            graph
                .0
                .get(object)
                .into_iter()
                .flatten()
                .filter(|need| graph.0.contains_key(*need) && seen.insert(*need)),
        );
        next += 1;
    }
    Ok(chain.into_iter().cloned().collect())
}
