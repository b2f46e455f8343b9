//! An API server in memory, with the real decisions of the VIP controller.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use litek8s_controllers::Heard;
use litek8s_controllers::vip::{self, Action, Inputs, Memory, Objects};
use litek8s_crds::{VipAddress, names};
use litek8s_liveness::AgentReport;
use serde_json::{Value, from_value, json};

use super::lan::{address, config, network};
use crate::change::Change;
use crate::vip::index::Seen;

/// How long the controller waits for further changes, and how long it waits without any.
const DEBOUNCE: SignedDuration = SignedDuration::from_millis(20);
const RESYNC: SignedDuration = SignedDuration::from_secs(30);
/// After this time without a renewal, a Node is no longer known to be ready, and neither are its pods.
const NODE_TIMEOUT: SignedDuration = SignedDuration::from_secs(50);

/// What the agents' watches report.
#[derive(Debug, Clone)]
pub(super) enum Watched {
    Address(Change<Arc<VipAddress>>),
    Node(Change<Seen>),
}

/// One Service for each VIP, and a Node for each machine.
#[derive(Default)]
pub(super) struct Api {
    objects: Objects,
    leases: BTreeMap<u8, Lease>,
    /// The nodes that have a pod of each Service, those that are drained, and those that are not ready.
    pub(super) endpoints: BTreeSet<u8>,
    pub(super) drained: BTreeSet<u8>,
    unready: BTreeSet<u8>,
    version: u64,
    /// The changes that have not been given to the agents' watches.
    pub(super) changes: Vec<Watched>,
    /// The messages of the Events for moves.
    pub(super) moves: Vec<String>,
    heard: Heard,
    memory: Option<Memory>,
    /// Since when the server has been running, and when the controller decides next.
    started: Timestamp,
    pub(super) due: Timestamp,
}

impl Api {
    pub(super) fn new(size: u8, vips: &[IpAddr], now: Timestamp) -> Self {
        let mut api = Self { endpoints: (1..=size).collect(), started: now, ..Self::default() };
        api.objects.configs.push(Arc::new(config()));
        api.objects.networks.push(Arc::new(network()));
        api.objects.nodes = (1..=size).map(|number| api.node(number)).collect();
        for (number, vip) in vips.iter().enumerate() {
            let (name, labels) = (format!("web{number}"), json!({names::LABEL_INGRESS: names::ENABLED}));
            let metadata = json!({"namespace": "shop", "name": name, "uid": name, "labels": labels});
            let spec = json!({"clusterIP": "10.43.0.9", "externalIPs": [vip], "ports": [{"port": 80}]});
            api.objects.services.push(from_value(json!({"metadata": metadata, "spec": spec})).unwrap());
        }
        api.update_nodes_and_endpoints(now);
        api
    }

    fn node(&self, number: u8) -> Arc<Node> {
        let ready = json!({"type": "Ready", "status": if self.unready.contains(&number) { "Unknown" } else { "True" }});
        let drain = json!({names::ANNOTATION_DRAIN: self.drained.contains(&number).to_string()});
        let status =
            json!({"addresses": [{"type": "InternalIP", "address": address(number)}], "conditions": [ready]});
        from_value(
            json!({"metadata": {"name": format!("n{number}"), "annotations": drain}, "status": status}),
        )
        .unwrap()
    }

    /// Writes the Nodes and the EndpointSlices after a change of the sets of nodes.
    pub(super) fn update_nodes_and_endpoints(&mut self, now: Timestamp) {
        for (number, index) in (1..).zip(0..self.objects.nodes.len()) {
            let node = self.node(number);
            if node.status != std::mem::replace(&mut self.objects.nodes[index], node.clone()).status {
                self.changes.push(Watched::Node(Change::Apply(Seen::of(&node))));
            }
        }
        let endpoint = |number: &u8| {
            let conditions = json!({"ready": !self.unready.contains(number)});
            json!({"addresses": [format!("10.42.{number}.2")], "nodeName": format!("n{number}"), "conditions": conditions})
        };
        let endpoints = Vec::from_iter(self.endpoints.iter().map(endpoint));
        let slices = self.objects.services.iter().map(|service| {
            let metadata =
                json!({"namespace": "shop", "labels": {"kubernetes.io/service-name": service.name_any()}});
            from_value(json!({"metadata": metadata, "addressType": "IPv4", "endpoints": endpoints})).unwrap()
        });
        self.objects.slices = slices.collect();
        self.wake(now);
    }

    /// The lists that a new session begins with.
    pub(super) fn lists(&self) -> [Watched; 2] {
        let nodes = self.objects.nodes.iter().map(|node| Seen::of(node)).collect();
        [Watched::Node(Change::Reset(nodes)), Watched::Address(Change::Reset(self.objects.addresses.clone()))]
    }

    /// The VipAddress of a VIP.
    pub(super) fn placement(&self, vip: IpAddr) -> Option<&VipAddress> {
        self.objects
            .addresses
            .iter()
            .map(|one| &**one)
            .find(|one| one.spec.virtual_cidr == format!("{vip}/24"))
    }

    pub(super) fn report(&self, node: u8) -> AgentReport {
        AgentReport::decode(self.leases[&node].annotations())
    }

    fn wake(&mut self, now: Timestamp) {
        self.due = self.due.min(now + DEBOUNCE);
    }

    /// Starts a controller that knows only what is stored.
    pub(super) fn restart_controller(&mut self, now: Timestamp) {
        (self.heard, self.memory, self.started) = (Heard::default(), None, now);
        self.leases.values().for_each(|lease| _ = self.heard.hear(lease, now));
        self.heard.restart(now);
        self.due = now;
    }

    /// Continues after the server and its controller were paused.
    pub(super) fn resume(&mut self, now: Timestamp) {
        self.heard.restart(now);
        (self.started, self.due) = (now, now);
    }

    pub(super) fn renew(&mut self, node: u8, report: &AgentReport, started: Timestamp, now: Timestamp) {
        let lease = self.leases.entry(node).or_default();
        lease.metadata.name = Some(format!("{}n{node}", names::AGENT_LEASE_PREFIX));
        for (name, text) in report.encode() {
            match text {
                Some(text) => lease.annotations_mut().insert(name.to_owned(), text),
                None => lease.annotations_mut().remove(name),
            };
        }
        let (acquire_time, renew_time) = (Some(MicroTime(started)), Some(MicroTime(now)));
        lease.spec = Some(LeaseSpec { acquire_time, renew_time, ..LeaseSpec::default() });
        if self.heard.hear(lease, now) {
            self.due = now;
        }
        if self.unready.remove(&node) {
            self.update_nodes_and_endpoints(now);
        }
    }

    /// A merge patch of a status, which fails if it names another version than the stored one.
    pub(super) fn patch_status(&mut self, name: &str, version: Option<&str>, fields: &Value, now: Timestamp) {
        let is_meant = |one: &VipAddress| {
            one.name_any() == name
                && version.is_none_or(|version| one.resource_version().as_deref() == Some(version))
        };
        self.update(is_meant, now, |placement| {
            let mut object = json!(placement);
            fields
                .as_object()
                .unwrap()
                .iter()
                .for_each(|(name, value)| object["status"][name] = value.clone());
            *placement = from_value(object).unwrap();
        });
    }

    /// Changes a VipAddress, which disappears once it is deleted and has no finalizer.
    fn update(
        &mut self,
        is_meant: impl Fn(&VipAddress) -> bool,
        now: Timestamp,
        change: impl FnOnce(&mut VipAddress),
    ) {
        let Some(index) = self.objects.addresses.iter().position(|one| is_meant(one)) else { return };
        let mut placement = VipAddress::clone(&self.objects.addresses[index]);
        change(&mut placement);
        if placement != *self.objects.addresses[index] {
            self.objects.addresses.remove(index);
            self.store(placement, now);
        }
    }

    fn store(&mut self, mut placement: VipAddress, now: Timestamp) {
        self.version += 1;
        placement.metadata.resource_version = Some(self.version.to_string());
        let placement = Arc::new(placement);
        if placement.metadata.deletion_timestamp.is_some() && placement.finalizers().is_empty() {
            self.changes.push(Watched::Address(Change::Delete(placement)));
        } else {
            self.objects.addresses.push(placement.clone());
            self.changes.push(Watched::Address(Change::Apply(placement)));
        }
        self.wake(now);
    }

    /// One round of the controller.
    pub(super) fn reconcile(&mut self, now: Timestamp) {
        let renewed =
            |lease: &Lease| lease.spec.as_ref().unwrap().renew_time.as_ref().unwrap().0.max(self.started);
        let silent = self
            .leases
            .iter()
            .filter(|(_, lease)| now >= renewed(lease) + NODE_TIMEOUT)
            .map(|(node, _)| *node);
        let silent = BTreeSet::from_iter(silent);
        if !silent.is_subset(&self.unready) {
            self.unready.extend(silent);
            self.update_nodes_and_endpoints(now);
        }
        self.objects.leases = self.heard.facts();
        let inputs = Inputs::read(&self.objects, names::DEFAULT_MANAGER, now);
        let plan = vip::decide(&inputs, &self.memory.take().unwrap_or_else(|| Memory::recall(&inputs)));
        self.due = plan.decision.wake.into_iter().chain([now + RESYNC]).min().unwrap().max(now + DEBOUNCE);
        let before = self.objects.addresses.clone();
        plan.decision.actions.iter().for_each(|action| self.execute(action, now));
        for placement in before {
            if let Some(status) = plan.status_patch(&placement, now) {
                self.patch_status(
                    &placement.name_any(),
                    placement.resource_version().as_deref(),
                    &status,
                    now,
                );
            }
        }
        self.memory = Some(plan.decision.memory);
    }

    fn execute(&mut self, action: &Action, now: Timestamp) {
        let has_uid = |uid: &String| {
            let uid = uid.clone();
            move |one: &VipAddress| one.metadata.uid.as_ref() == Some(&uid)
        };
        match action {
            Action::Delete { name, uid, finalizers, next, .. } => {
                next.iter().for_each(|next| self.patch_status(name, None, &json!({"nextNode": next}), now));
                self.update(has_uid(uid), now, |one| {
                    let metadata = &mut one.metadata;
                    metadata.finalizers = finalizers.clone().or(metadata.finalizers.take());
                    metadata.deletion_timestamp = Some(Time(now));
                });
            }
            Action::Release { uid, finalizers, .. } => {
                self.update(has_uid(uid), now, |one| one.metadata.finalizers = Some(finalizers.clone()));
            }
            Action::Create { address, note } => {
                assert!(
                    self.objects.addresses.iter().all(|one| one.name_any() != address.name_any()),
                    "{action}"
                );
                let mut address = (**address).clone();
                address.metadata.uid = Some(format!("uid-{}", self.version));
                address.metadata.creation_timestamp = Some(Time(now));
                self.moves.extend(note.message.contains(" moved from ").then(|| note.message.clone()));
                self.store(address, now);
            }
            Action::Map { name, endpoints, wanted, .. } => {
                self.patch_status(name, None, &json!({"endpoints": endpoints, "wantedMove": wanted}), now);
            }
            Action::Guard { .. } | Action::Untaint { .. } => {
                panic!("no Service or Node needs this: {action}")
            }
        }
    }
}
