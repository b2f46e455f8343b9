//! What the VIP controller watches, and which changes wake it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;
use litek8s_client::{Object, Selector};
use litek8s_crds::{VipAddress, VipConfig, VipGateway, VipGuard, VipNetwork};

use super::objects::{Objects, SERVICE_NAME, is_deleting, is_guarded};
use super::{address, guards, mdns};
use crate::runtime::{AgentLeases, Cache, Change, PodSummary, Trigger, Watches, lock};

/// How long the first decision waits for the list of Ingresses. Without the permission to list them, VIPs must still move.
const INGRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// The Services that ask for VIPs, by namespace and name. The EndpointSlices of all others are of no concern.
#[derive(Default)]
struct Asking(BTreeSet<(String, String)>);

impl Asking {
    fn of(objects: &Objects) -> Self {
        let services = objects.services.iter().filter(|service| objects.asks(service));
        Self(services.map(|service| (service.namespace().unwrap_or_default(), service.name_any())).collect())
    }

    fn owns(&self, slice: &EndpointSlice) -> bool {
        let service = slice.labels().get(SERVICE_NAME);
        service.is_some_and(|name| self.0.contains(&(slice.namespace().unwrap_or_default(), name.clone())))
    }

    fn is_concerned(&self, change: &Change<'_, EndpointSlice>) -> bool {
        match change {
            Change::Relisting => false,
            Change::Applied { old, new } => self.owns(new) || old.is_some_and(|old| self.owns(old)),
            Change::Deleted(slice) => self.owns(slice),
            Change::Listed => true,
        }
    }
}

pub(crate) struct Caches {
    services: Cache<Service>,
    slices: Cache<EndpointSlice>,
    /// As of the last call of [`Self::objects`]. A change that adds a Service to it wakes the controller itself.
    asking: Arc<Mutex<Asking>>,
    ingresses: Cache<Ingress>,
    nodes: Cache<Node>,
    namespaces: Cache<Namespace>,
    configs: Cache<VipConfig>,
    networks: Cache<VipNetwork>,
    gateways: Cache<VipGateway>,
    guards: Cache<VipGuard>,
    addresses: Cache<VipAddress>,
    agents: AgentLeases,
    pods: OnceLock<Cache<PodSummary>>,
    watches: Watches,
    pub(crate) trigger: Trigger,
}

impl Caches {
    /// `agents` is the namespace of the agents' Leases. A change that a VIP out of service may be waiting for is
    /// urgent: an agent's report on other nodes, and the release of an address.
    pub(crate) fn subscribe(watches: &Watches, agents: &str) -> Self {
        let trigger = Trigger::default();
        let (for_addresses, for_agents) = (trigger.clone(), trigger.clone());
        let asking = Arc::<Mutex<Asking>>::default();
        Self {
            services: watches
                .subscribe(Selector::all(), on_edit(&trigger, |old: &Service, new| old.spec == new.spec)),
            slices: watches.subscribe::<EndpointSlice>(Selector::all(), {
                let (asking, trigger) = (asking.clone(), trigger.clone());
                move |change| {
                    if lock(&asking).is_concerned(change) {
                        trigger.fire();
                    }
                }
            }),
            asking,
            ingresses: watches.subscribe::<Ingress>(Selector::all(), {
                let trigger = trigger.clone();
                move |change| match change {
                    Change::Relisting | Change::Listed => {}
                    Change::Applied { old, new }
                        if old.and_then(mdns::Ingress::read) == mdns::Ingress::read(new) => {}
                    Change::Applied { .. } | Change::Deleted(_) => trigger.fire(),
                }
            }),
            nodes: watches.subscribe(Selector::all(), trigger.on_change()),
            namespaces: watches.subscribe(Selector::all(), trigger.on_change()),
            configs: watches.subscribe(Selector::all(), trigger.on_change()),
            networks: watches
                .subscribe(Selector::all(), on_edit(&trigger, |old: &VipNetwork, new| old.spec == new.spec)),
            gateways: watches.subscribe(Selector::all(), trigger.on_change()),
            guards: watches.subscribe(Selector::all(), trigger.on_change()),
            addresses: watches.subscribe::<VipAddress>(Selector::all(), move |change| match change {
                Change::Relisting => {}
                Change::Applied { new, .. } if address::is_released(new) => for_addresses.fire_urgently(),
                Change::Applied { old, new } if address::is_routine(*old, new) => {
                    for_addresses.fire_unhurried()
                }
                Change::Applied { .. } | Change::Deleted(_) | Change::Listed => for_addresses.fire(),
            }),
            agents: AgentLeases::subscribe(watches, agents, move |change, is_news| {
                if is_news {
                    for_agents.fire_urgently();
                } else if matches!(change, Change::Deleted(_)) {
                    for_agents.fire();
                }
            }),
            pods: OnceLock::new(),
            watches: watches.clone(),
            trigger,
        }
    }

    pub(crate) async fn synced(&self) {
        self.services.synced().await;
        self.slices.synced().await;
        self.nodes.synced().await;
        self.namespaces.synced().await;
        self.configs.synced().await;
        self.networks.synced().await;
        self.gateways.synced().await;
        self.guards.synced().await;
        self.addresses.synced().await;
        self.agents.cache.synced().await;
        if tokio::time::timeout(INGRESS_TIMEOUT, self.ingresses.synced()).await.is_err() {
            tracing::warn!(
                "failed to list Ingresses in time; their .local hosts get no names until that succeeds"
            );
        }
    }

    /// Everything that is cached now.
    pub(crate) fn objects(&self) -> Objects {
        let services = self.services.all();
        let pods = services.iter().any(|service| is_guarded(service)).then(|| self.pods()).flatten();
        let mut objects = Objects {
            services,
            pods,
            slices: Vec::new(),
            nodes: self.nodes.all(),
            namespaces: self.namespaces.all(),
            configs: self.configs.all(),
            networks: self.networks.all(),
            gateways: self.gateways.all(),
            guards: self.guards.all(),
            addresses: self.addresses.all(),
            ingresses: self.ingresses.all(),
            leases: self.agents.facts(),
            balancing_addresses: OnceLock::new(),
        };
        // In this order, a change of a slice is either read here or wakes the controller.
        *lock(&self.asking) = Asking::of(&objects);
        objects.slices = self.slices.all();
        objects
    }

    /// The pods, or `None` until they are listed. There may be many, so they are watched only from the first call on,
    /// and only changes of their addresses and labels wake the controller.
    fn pods(&self) -> Option<Vec<Arc<PodSummary>>> {
        let pods = self.pods.get_or_init(|| {
            let trigger = self.trigger.clone();
            self.watches.subscribe::<PodSummary>(Selector::all(), move |change| match change {
                Change::Relisting => {}
                Change::Applied { old, new } if !guards::concerns_guards(*old, new) => {}
                Change::Applied { .. } | Change::Deleted(_) | Change::Listed => trigger.fire(),
            })
        });
        pods.is_synced().then(|| pods.all())
    }

    /// A VipAddress.
    pub(crate) fn address(&self, namespace: &str, name: &str) -> Option<Arc<VipAddress>> {
        self.addresses.get(namespace, name)
    }
}

/// A handler for a kind whose status the controller writes. Each round reads all VIPs, so a new status alone causes none at
/// once: it is nearly always the controller's own.
fn on_edit<K: Object>(
    trigger: &Trigger,
    has_same_spec: fn(&K, &K) -> bool,
) -> impl Fn(&Change<'_, K>) + Send + Sync + use<K> {
    let trigger = trigger.clone();
    let is_same = move |old: &K, new: &K| {
        has_same_spec(old, new)
            && (&old.meta().uid, old.labels(), old.annotations())
                == (&new.meta().uid, new.labels(), new.annotations())
            && is_deleting(old) == is_deleting(new)
    };
    move |change| match change {
        Change::Relisting => {}
        Change::Applied { old: Some(old), new } if is_same(old, new) => trigger.fire_unhurried(),
        Change::Applied { .. } | Change::Deleted(_) | Change::Listed => trigger.fire(),
    }
}

#[cfg(test)]
mod tests {
    use litek8s_crds::names;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_the_slices_of_services_that_ask_for_vips_wake_the_controller() {
        let service = |name: &str, ingress: &str| {
            let metadata = json!({"namespace": "a", "name": name, "labels": {names::LABEL_INGRESS: ingress}});
            Arc::new(from_value::<Service>(json!({"metadata": metadata})).unwrap())
        };
        let slice = |namespace: &str, service: &str| {
            let metadata = json!({"namespace": namespace, "labels": {SERVICE_NAME: service}});
            let slice = json!({"metadata": metadata, "addressType": "IPv4", "endpoints": []});
            Arc::new(from_value::<EndpointSlice>(slice).unwrap())
        };
        let services = vec![service("web", names::ENABLED), service("db", "no")];
        let asking = Asking::of(&Objects { services, ..Objects::default() });
        let (web, db, elsewhere) = (slice("a", "web"), slice("a", "db"), slice("b", "web"));
        for (new, wakes) in [(&web, true), (&db, false), (&elsewhere, false)] {
            assert_eq!(asking.is_concerned(&Change::Applied { old: None, new }), wakes);
            assert_eq!(asking.is_concerned(&Change::Deleted(new)), wakes);
        }
        assert!(asking.is_concerned(&Change::Applied { old: Some(&*web), new: &db }));
    }
}
