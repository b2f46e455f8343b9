//! Services with a selector and the pods behind them, as the Endpoints and EndpointSlice controllers see them.

mod backend;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use litek8s_store::Object;
use serde_json::{Value, json};

pub(crate) use backend::Backend;

use crate::facts::Facts;
use crate::index::{Change, selector};
use crate::kind::Kind;
use crate::nodes::Health;
use crate::read;
use crate::related::Relation;

/// The label that names an EndpointSlice's Service.
pub(crate) const NAME_LABEL: &str = "kubernetes.io/service-name";
/// The label that names the controller of an EndpointSlice.
pub(crate) const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// The label of endpoints whose Service is headless.
pub(crate) const HEADLESS: &str = "service.kubernetes.io/headless";
/// The annotation with the time of the change that caused an update; it is used to measure programming latency.
pub(crate) const TRIGGER_TIME: &str = "endpoints.kubernetes.io/last-change-trigger-time";
/// The label with a node's zone.
pub(crate) const ZONE: &str = "topology.kubernetes.io/zone";

/// An address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    /// The name that `ipFamilies` and `addressType` use.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }

    /// The family of an address.
    pub(crate) fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    fn named(name: &Value) -> Option<Self> {
        [Self::V4, Self::V6].into_iter().find(|family| name == family.name())
    }
}

/// A Service with a selector.
pub(crate) struct Service<'a> {
    pub(crate) object: &'a Arc<Object>,
    value: Value,
}

impl<'a> Service<'a> {
    /// Reads a Service. `None` if its endpoints are not managed here: it has no selector, or its type is
    /// `ExternalName`.
    pub(crate) fn read(object: &'a Arc<Object>) -> Option<Self> {
        let value = read::value(object)?;
        (value["spec"]["type"] != "ExternalName" && has_selector(&value)).then_some(Self { object, value })
    }

    fn spec(&self) -> &Value {
        &self.value["spec"]
    }

    /// Whether it has no cluster IP.
    pub(crate) fn is_headless(&self) -> bool {
        matches!(read::text(&self.spec()["clusterIP"]), "" | "None")
    }

    /// Whether pods are published as ready even if they are not.
    pub(crate) fn publishes_unready(&self) -> bool {
        self.spec()["publishNotReadyAddresses"] == true
    }

    /// `spec.trafficDistribution`: the preference for near endpoints; empty without one.
    pub(crate) fn distribution(&self) -> &str {
        read::text(&self.spec()["trafficDistribution"])
    }

    /// Its address families, the preferred one first.
    pub(crate) fn families(&self) -> Vec<Family> {
        let given: Vec<Family> =
            read::list(&self.spec()["ipFamilies"]).iter().filter_map(Family::named).collect();
        if !given.is_empty() {
            return given;
        }
        match read::text(&self.spec()["clusterIP"]).parse() {
            Ok(address) => vec![Family::of(address)],
            Err(_) => vec![Family::V4, Family::V6],
        }
    }

    /// Whether it is headless and has no ports, which is valid.
    pub(crate) fn has_no_ports(&self) -> bool {
        self.is_headless() && read::list(&self.spec()["ports"]).is_empty()
    }

    /// Its ports with the target port numbers of this pod. Named ports that the pod does not define are left out.
    pub(crate) fn ports(&self, pod: &Backend<'_>) -> Vec<Value> {
        let ports = read::list(&self.spec()["ports"]).iter();
        let resolved = ports.filter_map(|port| {
            let protocol = port["protocol"].as_str().unwrap_or("TCP");
            let target = &port["targetPort"];
            let number = match target.as_str().filter(|name| !name.is_empty()) {
                Some(name) => pod.port(name, protocol)?,
                None => target.as_i64().filter(|number| *number != 0).or_else(|| port["port"].as_i64())?,
            };
            let name = port["name"].as_str().unwrap_or_default();
            let mut made = json!({"name": name, "port": number, "protocol": protocol});
            if port["appProtocol"].is_string() {
                made["appProtocol"] = port["appProtocol"].clone();
            }
            Some(made)
        });
        resolved.collect()
    }

    /// The selected pods that have an address and have not ended. Those of a lost node are left out, unless the Service
    /// publishes pods whatever their state.
    pub(crate) fn pods(&self, facts: &Facts<'a>) -> Vec<Backend<'a>> {
        let selector = selector(Kind::Service, &self.spec()["selector"]);
        let pods = facts.index.selected_pods(facts.view, &self.object.key.namespace, &selector);
        let backends = pods.into_iter().filter_map(|pod| {
            let node = facts.index.nodes().get(&pod.node_name);
            Backend::new(pod, node).filter(|_| !node.is_some_and(Health::is_lost) || self.publishes_unready())
        });
        let mut backends: Vec<_> = backends.collect();
        backend::fall_back_to_cut_off(&mut backends);
        backends
    }

    /// The labels of its endpoints: the Service's own and, if it is headless, [`HEADLESS`].
    pub(crate) fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.object.meta.labels.clone();
        labels.remove(HEADLESS);
        if self.is_headless() {
            labels.insert(HEADLESS.to_owned(), String::new());
        }
        labels
    }

    /// Its creation timestamp.
    pub(crate) fn created(&self) -> String {
        self.object.meta.creation_timestamp.clone().unwrap_or_default()
    }
}

/// Whether a Service has a selector.
pub(crate) fn has_selector(service: &Value) -> bool {
    service["spec"]["selector"].as_object().is_some_and(|labels| !labels.is_empty())
}

/// The EndpointSlices of a Service that a given controller manages.
pub(crate) fn slices_of<'a>(
    facts: &Facts<'a>,
    (namespace, name): (&str, &str),
    controller: &str,
) -> Vec<&'a Arc<Object>> {
    let keys = facts.index.related(Relation::SliceOfService, namespace, name);
    let slices = keys.filter_map(|key| facts.view.get(key));
    let managed = |slice: &&Arc<Object>| slice.meta.labels.get(MANAGED_BY).is_some_and(|by| by == controller);
    slices.filter(managed).filter(|slice| !slice.meta.is_terminating()).collect()
}

/// Whether a change is one of a pod that affects its endpoints.
pub(crate) fn endpoint_changed(change: &Change<'_>) -> bool {
    let [before, after] = [&change.pod_before, &change.pod_after]
        .map(|pod| pod.as_ref().filter(|pod| backend::is_backend(pod)));
    let (Some(before), Some(after), Some(previous)) = (before, after, &change.event.previous) else {
        return before.is_some() || after.is_some();
    };
    let meta = &change.event.object.meta;
    before.addresses != after.addresses
        || before.is_ready() != after.is_ready()
        || before.was_ready_at_cut_off != after.was_ready_at_cut_off
        || before.node_name != after.node_name
        || previous.meta.labels != meta.labels
        || previous.meta.is_terminating() != meta.is_terminating()
}
