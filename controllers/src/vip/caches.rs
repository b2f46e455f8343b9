//! What the VIP controller watches, and which changes wake it.

use std::sync::{Arc, OnceLock};

use k8s_openapi::api::core::v1::{Namespace, Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use litek8s_client::Selector;
use litek8s_crds::{VipAddress, VipConfig, VipGateway, VipGuard, VipNetwork};

use super::gather::{self, Objects};
use super::guard;
use crate::runtime::{AgentLeases, Cache, Change, PodSummary, Trigger, Watches};

pub(crate) struct Caches {
    services: Cache<Service>,
    slices: Cache<EndpointSlice>,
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
    pub(super) trigger: Trigger,
}

impl Caches {
    /// `agents` is the namespace of the agents' Leases. A change that a VIP out of service may be waiting for is
    /// urgent: an agent's report on other nodes, and the release of an address.
    pub(crate) fn subscribe(watches: &Watches, agents: &str) -> Self {
        let trigger = Trigger::default();
        let (for_addresses, for_agents) = (trigger.clone(), trigger.clone());
        Self {
            services: watches.subscribe(Selector::all(), trigger.on_change()),
            slices: watches.subscribe(Selector::all(), trigger.on_change()),
            nodes: watches.subscribe(Selector::all(), trigger.on_change()),
            namespaces: watches.subscribe(Selector::all(), trigger.on_change()),
            configs: watches.subscribe(Selector::all(), trigger.on_change()),
            networks: watches.subscribe(Selector::all(), trigger.on_change()),
            gateways: watches.subscribe(Selector::all(), trigger.on_change()),
            guards: watches.subscribe(Selector::all(), trigger.on_change()),
            addresses: watches.subscribe::<VipAddress>(Selector::all(), move |change| match change {
                Change::Relisting => {}
                Change::Applied { new, .. } if gather::let_go(new) => for_addresses.fire_urgently(),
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
    }

    /// Everything that is cached now.
    pub(crate) fn objects(&self) -> Objects {
        let services = self.services.all();
        let pods = services.iter().any(|service| gather::required(service)).then(|| self.pods()).flatten();
        Objects {
            services,
            pods,
            slices: self.slices.all(),
            nodes: self.nodes.all(),
            namespaces: self.namespaces.all(),
            configs: self.configs.all(),
            networks: self.networks.all(),
            gateways: self.gateways.all(),
            guards: self.guards.all(),
            addresses: self.addresses.all(),
            leases: self.agents.facts(),
        }
    }

    /// The pods, or `None` until they are listed. There may be many, so they are watched only from the first call on,
    /// and only changes of their addresses and labels wake the controller.
    fn pods(&self) -> Option<Vec<Arc<PodSummary>>> {
        let pods = self.pods.get_or_init(|| {
            let trigger = self.trigger.clone();
            self.watches.subscribe::<PodSummary>(Selector::all(), move |change| match change {
                Change::Relisting => {}
                Change::Applied { old, new } if !guard::concerns_guards(*old, new) => {}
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
