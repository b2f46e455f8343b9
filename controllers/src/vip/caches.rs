//! The VIP controller's caches: one reflector per kind, and the state of the agents' Leases.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use futures::{FutureExt, StreamExt};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod, PodStatus, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Client;
use kube::api::ObjectMeta;
use kube::runtime::reflector::{self, Store};
use kube::runtime::watcher::Event;
use litek8s_client::{Object, Selector, watcher};
use litek8s_crds::{VipAddress, VipConfig, VipGateway, VipGuard, VipNetwork};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::gather::{self, Objects};
use super::liveness::Heard;
use crate::changes::{follow, reflect};

/// The caches. They signal that something changed, not what.
pub(crate) struct Caches {
    services: Store<Service>,
    slices: Store<EndpointSlice>,
    nodes: Store<Node>,
    namespaces: Store<Namespace>,
    configs: Store<VipConfig>,
    networks: Store<VipNetwork>,
    gateways: Store<VipGateway>,
    guards: Store<VipGuard>,
    addresses: Store<VipAddress>,
    pods: OnceLock<Store<Pod>>,
    /// Starts the watch of pods.
    watch_pods: Box<dyn Fn() -> Store<Pod> + Send + Sync>,
    heard: Arc<Mutex<Heard>>,
    /// Cancelled once the Leases were listed.
    listed: CancellationToken,
    changed: Arc<Notify>,
    pressing: Arc<Notify>,
}

impl Caches {
    /// Starts the watches. `agents` is the namespace of the agents' Leases. The tasks end with `shutdown`.
    pub(crate) fn start(
        client: &Client,
        agents: &str,
        tasks: &TaskTracker,
        shutdown: &CancellationToken,
    ) -> Self {
        let (changed, pressing) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let listed = CancellationToken::new();
        let start = Start { client, agents, tasks, shutdown, changed: &changed, pressing: &pressing };
        Self {
            services: start.watch(),
            slices: start.watch(),
            nodes: start.watch(),
            namespaces: start.watch(),
            configs: start.watch(),
            networks: start.watch(),
            gateways: start.watch(),
            guards: start.watch(),
            addresses: start.watch_for(gather::let_go),
            pods: OnceLock::new(),
            watch_pods: start.pods(),
            heard: start.listen(listed.clone()),
            listed,
            changed,
            pressing,
        }
    }

    /// Returns once every cache holds its initial list. A decision on a partial cache could remove VIPs that are
    /// needed.
    pub(crate) async fn synced(&self) -> anyhow::Result<()> {
        self.services.wait_until_ready().await?;
        self.slices.wait_until_ready().await?;
        self.nodes.wait_until_ready().await?;
        self.namespaces.wait_until_ready().await?;
        self.configs.wait_until_ready().await?;
        self.networks.wait_until_ready().await?;
        self.gateways.wait_until_ready().await?;
        self.guards.wait_until_ready().await?;
        self.addresses.wait_until_ready().await?;
        self.listed.cancelled().await;
        Ok(())
    }

    /// Returns when something changed since the previous call returned.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns when a change arrived for which a VIP that is out of service may be waiting; such a change is not
    /// delayed.
    pub(crate) async fn pressing(&self) {
        self.pressing.notified().await;
    }

    /// Everything that is cached now.
    pub(crate) fn objects(&self) -> Objects {
        let services = self.services.state();
        let pods = services.iter().any(|service| gather::required(service)).then(|| self.pods()).flatten();
        Objects {
            services,
            pods,
            slices: self.slices.state(),
            nodes: self.nodes.state(),
            namespaces: self.namespaces.state(),
            configs: self.configs.state(),
            networks: self.networks.state(),
            gateways: self.gateways.state(),
            guards: self.guards.state(),
            addresses: self.addresses.state(),
            leases: self.heard.lock().unwrap_or_else(PoisonError::into_inner).facts(),
        }
    }

    /// The pods, or `None` until they are listed. There may be many, so they are watched only from the first call on.
    fn pods(&self) -> Option<Vec<Arc<Pod>>> {
        let pods = self.pods.get_or_init(&self.watch_pods);
        pods.wait_until_ready().now_or_never()?.ok().map(|()| pods.state())
    }

    /// A VipAddress.
    pub(crate) fn address(&self, namespace: &str, name: &str) -> Option<Arc<VipAddress>> {
        self.addresses.get(&reflector::ObjectRef::new(name).within(namespace))
    }
}

struct Start<'a> {
    client: &'a Client,
    /// The namespace of the agents' Leases.
    agents: &'a str,
    tasks: &'a TaskTracker,
    shutdown: &'a CancellationToken,
    changed: &'a Arc<Notify>,
    pressing: &'a Arc<Notify>,
}

impl Start<'_> {
    /// Watches the agents' Leases. A mere renewal does not wake the controller; a changed report on other nodes does.
    fn listen(&self, listed: CancellationToken) -> Arc<Mutex<Heard>> {
        let heard = Arc::new(Mutex::new(Heard::default()));
        let (known, shutdown) = (heard.clone(), self.shutdown.clone());
        let (changed, pressing) = (self.changed.clone(), self.pressing.clone());
        let stream = watcher::<Lease, _>(self.client.clone(), Selector::namespace(self.agents), |_| None);
        self.tasks.spawn(async move {
            let mut stream = std::pin::pin!(stream);
            loop {
                let event = tokio::select! {
                    () = shutdown.cancelled() => return,
                    event = stream.next() => event,
                };
                let mut heard = known.lock().unwrap_or_else(PoisonError::into_inner);
                let now = Timestamp::now();
                match event {
                    Some(Event::Apply(lease) | Event::InitApply(lease)) => {
                        if heard.hear(&lease, now) {
                            pressing.notify_one();
                            changed.notify_one();
                        }
                    }
                    Some(Event::Delete(lease)) => {
                        heard.forget(&lease);
                        changed.notify_one();
                    }
                    Some(Event::Init) => heard.restart(now),
                    Some(Event::InitDone) => {
                        heard.restart(now);
                        listed.cancel();
                    }
                    None => return,
                }
            }
        });
        heard
    }

    /// Returns a function that starts the watch of pods. Only a pod's addresses are cached, and only pods with several
    /// addresses wake the controller.
    fn pods(&self) -> Box<dyn Fn() -> Store<Pod> + Send + Sync> {
        let (client, tasks, shutdown) = (self.client.clone(), self.tasks.clone(), self.shutdown.clone());
        let changed = self.changed.clone();
        Box::new(move || {
            let (store, stream) = reflect(&client, Selector::all(), addresses_alone);
            let changed = changed.clone();
            tasks.spawn(follow(stream, shutdown.clone(), move |pod| {
                if pod.is_none_or(|pod| gather::addresses_of(pod).is_some()) {
                    changed.notify_one();
                }
            }));
            store
        })
    }

    fn watch<K: Object>(&self) -> Store<K> {
        self.watch_for(|_| false)
    }

    /// Watches a kind; an object for which `pressing` holds wakes the controller without delay.
    fn watch_for<K: Object>(&self, pressing: fn(&K) -> bool) -> Store<K> {
        let urgent = self.pressing.clone();
        let (store, stream) = reflect::<K>(self.client, Selector::all(), |_| {});
        let (changed, shutdown) = (self.changed.clone(), self.shutdown.clone());
        self.tasks.spawn(follow(stream, shutdown, move |object| {
            if object.is_some_and(pressing) {
                urgent.notify_one();
            }
            changed.notify_one();
        }));
        store
    }
}

fn addresses_alone(pod: &mut Pod) {
    let ObjectMeta { name, namespace, uid, resource_version, .. } = std::mem::take(&mut pod.metadata);
    pod.metadata = ObjectMeta { name, namespace, uid, resource_version, ..ObjectMeta::default() };
    let addresses = pod.status.take().and_then(|status| status.pod_ips);
    pod.status = Some(PodStatus { pod_ips: addresses, ..PodStatus::default() });
    pod.spec = None;
}
