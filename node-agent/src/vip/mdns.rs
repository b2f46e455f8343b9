//! Answers multicast DNS queries for the names of the VIPs that this node holds (RFC 6762).
//!
//! Each name has a responder of its own, which runs only while the node holds one of the name's addresses. A responder
//! probes for its name only when it starts, so it is restarted whenever the RFC wants new probes: after a change of the
//! link (section 8), and when another host answers for the name (section 9).
//!
//! # Reasons: Events of Services
//!
//! - `MdnsNameConflict`: Another host uses the Service's `.local` name.
//! - `MdnsFailed`: The node cannot publish the Service's `.local` name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, bail};
use futures::future::pending;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::ResourceExt;
use litek8s_client::{Client, EventType};
use litek8s_crds::{VipAddress, names};
use litek8s_plan::{Interface, Observed, Plan};
use mdns_sd::{
    DaemonEvent, DaemonStatus, HostnameResolutionEvent, IfKind, RRType, ServiceDaemon, ServiceInfo,
};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::vips;

/// How many names one node answers for. Each has a thread and two sockets.
const MAX_NAMES: usize = 128;
/// The library publishes a host's addresses only together with a service.
const SERVICE_TYPE: &str = "_litek8s-vip._udp.local.";
/// The pause before a responder starts again. RFC 6762, section 8.1, asks for it after repeated conflicts.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// By name, without `.local`.
pub(crate) type Names = BTreeMap<String, Name>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Name {
    addresses: BTreeSet<IpAddr>,
    /// The Service that gets the Events about it.
    service: ObjectReference,
}

/// A name on the links where this node holds its addresses.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Publication {
    name: Name,
    links: BTreeMap<String, LinkState>,
}

/// What makes a responder start again when it changes.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LinkState {
    index: u32,
    carrier_ups: u32,
    /// The node's own IPv4 addresses, and its link-local IPv6 one. Responses are sent from them.
    sources: BTreeSet<IpNet>,
    /// The name's addresses that the node holds there.
    vips: BTreeSet<IpAddr>,
}

/// The names that the controller has given to these VipAddresses.
pub(crate) fn read<'a>(addresses: impl Iterator<Item = &'a VipAddress>) -> Names {
    let names = addresses.filter_map(|address| {
        let text = address.annotations().get(names::ANNOTATION_MDNS_NAMES)?;
        let all: BTreeMap<String, BTreeSet<IpAddr>> = serde_json::from_str(text).ok()?;
        Some(
            all.into_iter()
                .map(|(name, addresses)| (name, Name { addresses, service: vips::service_of(address) })),
        )
    });
    names.flatten().collect()
}

/// The names to answer for once the kernel has the plan. A VIP that is advertised by BGP is on no link.
pub(crate) fn publications(names: &Names, plan: &Plan, observed: &Observed) -> BTreeMap<String, Publication> {
    let on_links = || {
        plan.desired.addresses.keys().filter(|key| key.address.prefix_len() < key.address.max_prefix_len())
    };
    let published = names.iter().filter_map(|(label, name)| {
        let mut links = BTreeMap::new();
        for key in on_links().filter(|key| name.addresses.contains(&key.address.addr())) {
            let Some(link) = observed.interfaces.get(&key.interface).filter(|link| link.carrier) else {
                continue;
            };
            links
                .entry(key.interface.clone())
                .or_insert_with(|| LinkState::of(link))
                .vips
                .insert(key.address.addr());
        }
        (!links.is_empty()).then(|| (label.clone(), Publication { name: name.clone(), links }))
    });
    published.collect()
}

impl LinkState {
    fn of(link: &Interface) -> Self {
        let sources = link.foreign.iter().filter(|own| match own.addr() {
            IpAddr::V4(_) => true,
            IpAddr::V6(own) => own.is_unicast_link_local(),
        });
        Self {
            index: link.index,
            carrier_ups: link.carrier_ups,
            sources: sources.copied().collect(),
            vips: BTreeSet::new(),
        }
    }
}

/// Keeps one responder running for each wanted name. When the agent stops, they end without withdrawing their names,
/// because the VIPs stay too.
pub(crate) async fn run(client: Client, mut wanted: watch::Receiver<BTreeMap<String, Publication>>) {
    let (mut running, mut tasks) = (BTreeMap::<String, (Publication, DropGuard)>::new(), JoinSet::new());
    while wanted.changed().await.is_ok() {
        let mut wanted = wanted.borrow_and_update().clone();
        running.retain(|label, (publication, _)| {
            wanted.remove(label).is_some_and(|new| {
                let is_same = new == *publication;
                wanted.extend((!is_same).then(|| (label.clone(), new)));
                is_same
            })
        });
        while tasks.try_join_next().is_some() {}
        for (label, publication) in wanted {
            if running.len() >= MAX_NAMES {
                let message =
                    format!("{label}.local is not published, because its node has {MAX_NAMES} names already");
                client.recorder().record(publication.name.service, EventType::Warning, "MdnsFailed", message);
                continue;
            }
            let stop = CancellationToken::new();
            tasks.spawn(keep_responding(client.clone(), label.clone(), publication.clone(), stop.clone()));
            running.insert(label, (publication, stop.drop_guard()));
        }
    }
}

async fn keep_responding(client: Client, label: String, publication: Publication, stop: CancellationToken) {
    let warn = |reason: &str, message: String| {
        tracing::warn!("{message}");
        client.recorder().record(publication.name.service.clone(), EventType::Warning, reason, message);
    };
    let mut has_failed = false;
    while !stop.is_cancelled() {
        let result = match ServiceDaemon::new() {
            Ok(daemon) => {
                let result = stop.run_until_cancelled(respond(&daemon, &label, &publication, &warn)).await;
                // This sends the goodbye that removes the name from caches. It fails only if the thread has ended.
                let _ = daemon.shutdown();
                result.unwrap_or(Ok(()))
            }
            Err(error) => Err(error.into()),
        };
        if let Err(error) = result
            && !std::mem::replace(&mut has_failed, true)
        {
            warn("MdnsFailed", format!("failed to publish {label}.local, retrying: {error:#}"));
        }
        stop.run_until_cancelled(sleep(RESTART_DELAY)).await;
    }
}

/// Publishes a name, and returns when another host has begun to answer for it.
async fn respond(
    daemon: &ServiceDaemon,
    label: &str,
    Publication { name, links }: &Publication,
    warn: &impl Fn(&str, String),
) -> anyhow::Result<()> {
    let (events, mut host) = (daemon.monitor()?, format!("{label}.local."));
    daemon.set_ip_check_interval(0)?;
    daemon.disable_interface(IfKind::All)?;
    let interfaces =
        links.values().flat_map(|link| [IfKind::IndexV4(link.index), IfKind::IndexV6(link.index)]);
    daemon.enable_interface(Vec::from_iter(interfaces))?;
    if let DaemonStatus::Running(state) = daemon.status()?.recv_async().await?
        && let Some(error) = state.ipv4_socket().bind_error()
    {
        bail!(
            "cannot use UDP port 5353 ({error}); if Avahi runs on the node, set its disallow-other-stacks to no"
        );
    }
    let addresses = Vec::from_iter(name.addresses.iter().copied());
    daemon.register(ServiceInfo::new(SERVICE_TYPE, label, &host, addresses.as_slice(), 0, None)?)?;
    // An address from another link, which a reflector has repeated, is no conflict.
    let is_rival = |address: IpAddr| {
        !name.addresses.contains(&address)
            && links.values().flat_map(|link| &link.sources).any(|own| own.contains(&address))
    };
    let mut answers = None;
    loop {
        let answer = async {
            match &answers {
                Some(answers) => mdns_sd::Receiver::recv_async(answers).await,
                None => pending().await,
            }
        };
        tokio::select! {
            event = events.recv_async() => match event.context("the responder has ended")? {
                DaemonEvent::NameChange(change) if matches!(change.rr_type, RRType::A | RRType::AAAA) && change.new_name != host => {
                    host = change.new_name;
                    let message = format!(
                        "another device on {} answers for {label}.local, so the Service answers to {} instead",
                        change.intf_name,
                        host.trim_end_matches('.')
                    );
                    warn("MdnsNameConflict", message);
                }
                DaemonEvent::Announce(..) if answers.is_none() => {
                    tracing::info!(name = host, ?addresses, "answering multicast DNS queries");
                    answers = Some(daemon.resolve_hostname(&host, None)?);
                }
                DaemonEvent::Error(error) => return Err(error.into()),
                DaemonEvent::Announce(..)
                | DaemonEvent::IpAdd(_)
                | DaemonEvent::IpDel(_)
                | DaemonEvent::NameChange(_)
                | DaemonEvent::Respond(_)
                | _ => {}
            },
            answer = answer => {
                if let HostnameResolutionEvent::AddressesFound(_, found) = answer.context("the responder has ended")?
                    && found.iter().any(|address| is_rival(address.to_ip_addr()))
                {
                    tracing::warn!(name = host, "another host answers for a name, probing for it again");
                    return Ok(());
                }
            }
        }
    }
}
