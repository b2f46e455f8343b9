//! Keeps the address of `kube-dns` routed to the sockets. Then it tells the kubelet which name servers pods get, and
//! says in the Node's status how things stand.
//!
//! # Reasons: Nodes
//!
//! - `Listening`: The node answers its pods' DNS queries.
//! - `Disabled`: The agent runs with `--dns false`.
//! - `NoService`: The Service `kube-dns` is missing, so pods get the host's resolvers.
//! - `Replaced`: The Service `kube-dns` leads to another DNS server.
//! - `SetupFailed`: The node's DNS server could not be set up.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::OptionFuture;
use litek8s_client::{Backoff, Client, Condition, NodeStatusPart};
use litek8s_kernel::{DnsLink, HostNetwork, Monitor, Netns, Notice, TableWatch};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::follow::INVALID_SETTINGS;
use crate::objects::KubeDns;
use crate::view::View;

/// The name of this part of the Node's status.
const COMPONENT: &str = "dns";
/// Condition of a Node: whether it answers its pods' DNS queries.
const CONDITION: &str = "DNSReady";
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));
/// The kernel's notices come in bursts, and one repair serves them all.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// What this node can do.
pub(crate) enum Role {
    Answers(Box<DnsLink>),
    Disabled,
    /// The sockets could not be opened, for this reason.
    Broken(String),
}

/// The part of the view that matters here.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Wanted {
    kube_dns: Option<KubeDns>,
    invalid_settings: Option<String>,
}

impl Wanted {
    /// `None` while it is not known whether there is such a Service.
    fn of(view: &View) -> Option<Self> {
        view.knows_kube_dns.then(|| Self {
            kube_dns: view.kube_dns.clone(),
            invalid_settings: view.invalid_settings.clone().or_else(|| view.skipped_custom.clone()),
        })
    }

    fn name_servers(&self, role: &Role) -> Vec<IpAddr> {
        let answered = |service: &&KubeDns| !service.built_in || !matches!(role, Role::Disabled);
        self.kube_dns.as_ref().filter(answered).map(|service| service.addresses.clone()).unwrap_or_default()
    }

    fn condition(&self, role: &Role, failure: Option<&str>) -> Condition {
        let unready = |reason, message: &str| Condition::new(CONDITION, false, reason, message);
        match (role, &self.kube_dns, failure) {
            (Role::Disabled, ..) => unready("Disabled", "the agent was started with --dns false"),
            (_, None, _) => unready(
                "NoService",
                "the Service kube-system/kube-dns does not exist or has no address, so pods get the host's resolvers",
            ),
            (_, Some(KubeDns { built_in: false, .. }), _) => {
                unready("Replaced", "the cluster's DNS address is left to another DNS server")
            }
            (Role::Broken(why), ..) => unready("SetupFailed", why),
            (Role::Answers(_), _, Some(why)) => unready("SetupFailed", why),
            (Role::Answers(_), Some(service), None) => match &self.invalid_settings {
                Some(message) => Condition::new(CONDITION, true, INVALID_SETTINGS, message),
                None => {
                    let addresses: Vec<String> = service.addresses.iter().map(IpAddr::to_string).collect();
                    Condition::new(
                        CONDITION,
                        true,
                        "Listening",
                        format!("listening at {}", addresses.join(", ")),
                    )
                }
            },
        }
    }
}

/// Never returns.
pub(crate) async fn keep(
    role: Role,
    client: &Client,
    mut view: watch::Receiver<View>,
    name_servers: &watch::Sender<Option<Vec<IpAddr>>>,
) {
    let (mut backoff, mut reported, mut monitor) = (BACKOFF, None, None);
    let mut filter = if let Role::Answers(link) = &role { Some(link.watch()) } else { None };
    loop {
        let wanted = Wanted::of(&view.borrow_and_update());
        let mut failure = None;
        if let Some(wanted) = &wanted {
            let addresses = wanted.kube_dns.as_ref().map(KubeDns::own_addresses).unwrap_or_default();
            failure = sync(&role, addresses, &mut monitor).await.err().map(|error| format!("{error:#}"));
            name_servers.send_replace(Some(wanted.name_servers(&role)));
            let condition = wanted.condition(&role, failure.as_deref());
            if reported.replace(condition.clone()).as_ref() != Some(&condition) {
                match &failure {
                    Some(error) => {
                        tracing::warn!(error, retry = true, "failed to route the DNS address, retrying")
                    }
                    None => tracing::info!(reason = condition.reason, "cluster DNS: {}", condition.message),
                }
                let part = NodeStatusPart { conditions: vec![condition], ..NodeStatusPart::default() };
                client.node_status().set(COMPONENT, part);
            }
        }
        let retry = if failure.is_some() {
            backoff.next_delay()
        } else {
            backoff.reset();
            Duration::MAX
        };
        tokio::select! {
            true = async { view.wait_for(|view| Wanted::of(view) != wanted).await.is_ok() } => {}
            () = disturbed(&mut monitor), if failure.is_none() => {}
            Some(()) = OptionFuture::from(filter.as_mut().map(TableWatch::changed)) => {}
            () = sleep(retry) => {}
        }
    }
}

async fn sync(role: &Role, addresses: &[IpAddr], monitor: &mut Option<Monitor>) -> anyhow::Result<()> {
    match role {
        Role::Answers(link) if !addresses.is_empty() => {
            if monitor.is_none() {
                *monitor = Some(Monitor::without_vips(&Netns::current()?)?);
            }
            let in_use = HostNetwork::addresses_in_use(&Netns::current()?).await?;
            let (taken, free): (Vec<IpAddr>, Vec<IpAddr>) =
                addresses.iter().copied().partition(|address| in_use.contains(address));
            link.sync(&free).await?;
            if let Some(address) = taken.first() {
                anyhow::bail!(
                    "{address} is an address of this machine or of its router; renumber that network, or use a \
                     cluster with another --service-cidr"
                );
            }
        }
        Role::Answers(_) | Role::Disabled | Role::Broken(_) => {
            *monitor = None;
            DnsLink::remove(&Netns::current()?).await?;
        }
    }
    Ok(())
}

/// Completes when a link, an address, a route or a rule has changed. Never does without a monitor.
async fn disturbed(monitor: &mut Option<Monitor>) {
    let Some(open) = monitor else { return std::future::pending().await };
    loop {
        match open.next().await {
            Some(Notice::Link | Notice::Address | Notice::ForeignRoute | Notice::Rule | Notice::Lost) => {
                break;
            }
            Some(Notice::Route | Notice::PodRoute | Notice::Nft) => {}
            None => {
                *monitor = None;
                return sleep(DEBOUNCE).await;
            }
        }
    }
    let _ = tokio::time::timeout(DEBOUNCE, async { while open.next().await.is_some() {} }).await;
}
