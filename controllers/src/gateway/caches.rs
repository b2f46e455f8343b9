//! The gateway controller's caches: one reflector per kind, and the reports that the agents write into annotations of
//! their Leases.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::reflector::Store;
use kube::runtime::watcher::Event;
use kube::{Client, ResourceExt};
use litek8s_client::{Object, Selector, watcher};
use litek8s_crds::{VipGateway, VipRoute, names};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::gather::Objects;
use crate::changes::{follow, reflect};
use crate::vip::{Heard, judge};

/// Each node's report on the gateways it applied, and when its agent last renewed its Lease.
#[derive(Default)]
struct Agents {
    says: BTreeMap<String, String>,
    heard: Heard,
}

type Says = Arc<Mutex<Agents>>;

/// The caches. They signal that something changed, not what.
pub(crate) struct Caches {
    gateways: Store<VipGateway>,
    pods: Store<Pod>,
    routes: Store<VipRoute>,
    says: Says,
    /// Becomes true once the agents' Leases were listed.
    heard: watch::Receiver<bool>,
    changed: Arc<Notify>,
}

impl Caches {
    /// Starts the watches. `agents` is the namespace of the agents' Leases. The tasks end with `shutdown`.
    pub(crate) fn start(
        client: &Client,
        agents: &str,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) -> Self {
        let changed = Arc::new(Notify::new());
        let start = Start { client, agents, tasks, shutdown, changed: &changed };
        let labelled = Selector::all().labels(&format!("{}={}", names::LABEL_GATEWAY, names::ENABLED));
        let (says, heard) = start.listen();
        Self {
            gateways: start.watch(Selector::all()),
            pods: start.watch(labelled),
            routes: start.watch(Selector::all()),
            says,
            heard,
            changed,
        }
    }

    /// Returns once every cache holds its initial list. A decision on a partial cache could delete routes that are
    /// needed.
    pub(crate) async fn synced(&self) -> anyhow::Result<()> {
        self.gateways.wait_until_ready().await?;
        self.pods.wait_until_ready().await?;
        self.routes.wait_until_ready().await?;
        self.heard.clone().wait_for(|heard| *heard).await?;
        Ok(())
    }

    /// Notified whenever something changed.
    pub(crate) fn changed(&self) -> &Notify {
        &self.changed
    }

    /// Everything that is cached now, and the time at which the next agent counts as silent unless it renews its Lease.
    pub(crate) fn objects(&self, now: Timestamp) -> (Objects, Option<Timestamp>) {
        let (says, (lives, silence)) = {
            let agents = self.says.lock().unwrap_or_else(PoisonError::into_inner);
            (agents.says.clone(), judge(&agents.heard.facts(), now))
        };
        let objects = Objects {
            gateways: self.gateways.state(),
            pods: self.pods.state(),
            routes: self.routes.state(),
            says,
            silent: lives.into_keys().collect(),
        };
        (objects, silence)
    }
}

struct Start<'a> {
    client: &'a Client,
    /// The namespace of the agents' Leases.
    agents: &'a str,
    tasks: &'a TaskTracker,
    shutdown: &'a CancellationToken,
    changed: &'a Arc<Notify>,
}

impl Start<'_> {
    fn watch<K: Object>(&self, selector: Selector) -> Store<K> {
        let (store, stream) = reflect::<K>(self.client, selector, |_| {});
        let (changed, shutdown) = (self.changed.clone(), self.shutdown.clone());
        self.tasks.spawn(follow(stream, shutdown, move |_| changed.notify_one()));
        store
    }

    /// Watches the agents' Leases. A mere renewal does not wake the controller; a changed report on gateways or on
    /// other nodes does.
    fn listen(&self) -> (Says, watch::Receiver<bool>) {
        let says = Says::default();
        let (ready, heard) = watch::channel(false);
        let (known, changed, shutdown) = (says.clone(), self.changed.clone(), self.shutdown.clone());
        let stream = watcher::<Lease, _>(self.client.clone(), Selector::namespace(self.agents), |_| None);
        self.tasks.spawn(async move {
            let mut stream = std::pin::pin!(stream);
            let mut listed = BTreeMap::new();
            loop {
                let event = tokio::select! {
                    () = shutdown.cancelled() => return,
                    event = stream.next() => event,
                };
                let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
                let Agents { says, heard } = &mut *known;
                let now = Timestamp::now();
                let differs = match event {
                    Some(Event::Init) => {
                        heard.restart(now);
                        listed.clear();
                        false
                    }
                    Some(Event::InitApply(lease)) => {
                        heard.hear(&lease, now);
                        listed.extend(said(&lease));
                        false
                    }
                    Some(Event::InitDone) => {
                        heard.restart(now);
                        ready.send_replace(true);
                        let all = std::mem::take(&mut listed);
                        let differs = all != *says;
                        *says = all;
                        differs
                    }
                    Some(Event::Apply(lease)) => {
                        let news = heard.hear(&lease, now);
                        let differs = said(&lease)
                            .is_some_and(|(node, text)| says.insert(node, text.clone()) != Some(text));
                        news || differs
                    }
                    Some(Event::Delete(lease)) => {
                        heard.forget(&lease);
                        said(&lease).is_some_and(|(node, _)| says.remove(&node).is_some())
                    }
                    None => return,
                };
                if differs {
                    changed.notify_one();
                }
            }
        });
        (says, heard)
    }
}

/// The node to which an agent's Lease belongs, and the agent's report on gateways.
fn said(lease: &Lease) -> Option<(String, String)> {
    let node = lease.name_any().strip_prefix(names::AGENT_LEASE_PREFIX)?.to_owned();
    let text = lease.annotations().get(names::ANNOTATION_GATEWAYS).cloned();
    Some((node, text.unwrap_or_default()))
}
