//! Turns the arguments of `litek8s policy explain` into connections between addresses. Pure.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Pod, Service};
use litek8s_crds::policy::{DomainName, Port};
use litek8s_policy_compiler::model::{Connection, Model};
use litek8s_policy_compiler::{named_ports, node_addresses, pod_addresses};

use super::flow::{Flow, Party, of_family};
use super::frontend::Frontend;
use super::port::WantedPort;
use crate::inspect::objects::{controller, is_pod_ready, key};
use crate::inspect::snapshot::Snapshot;

/// Stands for the addresses of a domain name. It is reserved for tests (RFC 2544), so no real host has it.
const LOOKED_UP: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 18, 0, 0));

enum Target<'a> {
    Addresses(Vec<IpAddr>),
    Pod(&'a Pod, Vec<IpAddr>),
    Service(&'a Service),
}

/// If the destination is a domain name and no pod, tells the model that the client has looked it up, and returns the
/// address. Any other destination is returned as it is.
pub(super) fn look_up(snapshot: &Snapshot, model: &mut Model<'_>, namespace: &str, to: &str) -> String {
    let is_name = DomainName::new(to).is_valid()
        && !to.starts_with('*')
        && !to.ends_with(|last: char| last.is_ascii_digit());
    let is_service = to.trim_end_matches('.').ends_with(".svc") || to.contains(".svc.");
    if !is_name || is_service || snapshot.pods.named(namespace, to).is_some() {
        return to.to_owned();
    }
    model.assume_lookup(to, LOOKED_UP);
    LOOKED_UP.to_string()
}

/// The connections that the arguments stand for: one for each address family and backend.
pub(super) fn flows(
    snapshot: &Snapshot,
    model: &Model<'_>,
    namespace: &str,
    [from, to]: [&str; 2],
    port: &WantedPort,
) -> Result<Vec<Flow>> {
    let (Target::Addresses(sources) | Target::Pod(_, sources)) = target(snapshot, namespace, from)? else {
        bail!("a Service does not open connections: give one of its pods as the client")
    };
    let direct = |addresses: &[IpAddr], port| -> Vec<Flow> {
        let flow = |&destination: &IpAddr| {
            Some(Flow::direct(Connection { source: of_family(&sources, destination)?, destination, port }))
        };
        addresses.iter().filter_map(flow).collect()
    };
    let mut flows = match target(snapshot, namespace, to)? {
        Target::Service(service) => Frontend::named(service, port)?.flows(snapshot, model, &sources)?,
        Target::Pod(pod, addresses) => direct(&addresses, port_of(Some(pod), port)?),
        Target::Addresses(addresses) => match Frontend::at(snapshot, &addresses, port) {
            Some(frontend)
                if sources
                    .iter()
                    .all(|&source| frontend.takes(snapshot, Party::at(snapshot, model, source))) =>
            {
                frontend.flows(snapshot, model, &sources)?
            }
            Some(_) | None => direct(
                &addresses,
                port_of(addresses.first().and_then(|&address| model.pod_at(address)), port)?,
            ),
        },
    };
    flows.iter_mut().for_each(|flow| flow.route(snapshot, model));
    ensure!(!flows.is_empty(), "{from} and {to} have no addresses of the same IP family");
    for flow in &flows {
        let ends = [flow.sent.source, flow.received.destination].map(|address| model.pod_at(address));
        for pod in ends.into_iter().flatten() {
            require(snapshot, pod.metadata.namespace.as_deref().unwrap_or_default())?;
        }
        if ends[0].is_none() {
            // It may be a node or a pod that was not listed, and a node may replace its address.
            snapshot.nodes.require("")?;
            ensure!(
                !snapshot.pods.is_narrowed(),
                "{from} could be a pod that you are not allowed to list: give a pod in your namespace, \
                 or use another kubeconfig"
            );
        }
    }
    Ok(flows)
}

/// Fails unless all is known of a namespace that a verdict on its pods needs.
pub(super) fn require(snapshot: &Snapshot, namespace: &str) -> Result<()> {
    snapshot.pods.require(namespace)?;
    snapshot.policies.require(namespace)?;
    snapshot.services.require(namespace)?;
    snapshot.slices.require(namespace)
}

fn target<'a>(snapshot: &'a Snapshot, default_namespace: &str, text: &str) -> Result<Target<'a>> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(Target::Addresses(vec![address.to_canonical()]));
    }
    // `jobs/web` is a pod if the namespace `jobs` has it.
    let is_pod = text.split_once('/').is_some_and(|(word, name)| {
        !matches!(word, "pod" | "svc" | "service" | "node") && snapshot.pods.named(word, name).is_some()
    });
    let (kind, rest) = litek8s_command::split_kind(text).filter(|_| !is_pod).unwrap_or(("Pod", text));
    if kind == "MeshPeer" {
        snapshot.mesh_peers.require("")?;
        let peer = snapshot
            .mesh_peers
            .named("", rest)
            .with_context(|| format!("there is no MeshPeer {rest:?}: see `litek8s peer list`"))?;
        ensure!(
            peer.addresses().next().is_some(),
            "MeshPeer {rest} has no address; run `litek8s doctor` to find out why"
        );
        return Ok(Target::Addresses(peer.addresses().collect()));
    }
    if kind == "Node" {
        snapshot.nodes.require("")?;
        let node = snapshot.nodes.named("", rest);
        return Ok(Target::Addresses(node_addresses(
            node.with_context(|| format!("there is no Node {rest:?}: see `kubectl get nodes`"))?,
        )));
    }
    let (namespace, short) = rest.split_once('/').unwrap_or((default_namespace, rest));
    require(snapshot, namespace)?;
    ensure!(
        !snapshot.lacks_namespace(namespace),
        "cannot find {text:?}, because there is no namespace {namespace:?}: see `kubectl get namespaces`"
    );
    let full = format!("{namespace}/{short}");
    let service = snapshot.services.named(namespace, short);
    if kind == "Service" {
        return service
            .map(Target::Service)
            .with_context(|| format!("there is no Service {full}: see `kubectl get services -A`"));
    }
    if kind != "Pod" {
        let pod = pod_of(snapshot, namespace, kind, short).with_context(|| {
            format!("no running pod belongs to a {kind} {full}: see `litek8s tree -n {namespace}`")
        })?;
        return Ok(Target::Pod(pod, pod_addresses(pod)));
    }
    let Some(pod) = snapshot.pods.named(namespace, short) else {
        let hint = if service.is_some() {
            format!("; for the Service write svc/{full}")
        } else {
            ": see `kubectl get pods -A`".to_owned()
        };
        bail!("there is no pod {full}{hint}")
    };
    ensure!(!litek8s_podspec::is_terminal(pod), "pod {full} has finished, and has no address any more");
    let addresses = pod_addresses(pod);
    ensure!(!addresses.is_empty(), "pod {full} has no address yet");
    Ok(Target::Pod(pod, addresses))
}

/// One pod that stands for a workload, as with `kubectl exec`: a ready one if there is any.
fn pod_of<'a>(snapshot: &'a Snapshot, namespace: &str, kind: &str, name: &str) -> Option<&'a Pod> {
    let belongs = |pod: &&Pod| {
        controller(&pod.metadata).is_some_and(|owner| owner.kind == kind && owner.name == name)
            || snapshot.workload_of(pod) == Some((kind, name))
    };
    let pods = snapshot.pods.in_namespace(namespace).filter(belongs);
    pods.filter(|pod| !litek8s_podspec::is_terminal(pod) && !pod_addresses(pod).is_empty())
        .min_by_key(|pod| (pod.metadata.deletion_timestamp.is_some(), !is_pod_ready(pod)))
}

fn port_of(pod: Option<&Pod>, wanted: &WantedPort) -> Result<Option<Port>> {
    match wanted {
        WantedPort::Icmp => Ok(None),
        WantedPort::Number(port) => Ok(Some(*port)),
        WantedPort::Name(text, _) => {
            let pod = pod.with_context(|| {
                format!("only pods and Services have named ports: give {text:?} as a number")
            })?;
            let found = named_ports(pod).into_iter().find(|(name, port)| wanted.is(Some(name), *port));
            Ok(Some(found.with_context(|| format!("pod {} has no port named {text:?}", key(pod)))?.1))
        }
    }
}
