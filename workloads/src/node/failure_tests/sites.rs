//! Nodes in sites for the controllers' harness: agents that renew their Leases and report, kubelets, and a scheduler.
//! A node's LAN is the first letter of its name.

use std::collections::{BTreeMap, BTreeSet};

use litek8s_liveness::Timeouts;
use litek8s_liveness::heartbeat::Heartbeat;
use litek8s_machinery::object::{condition, metadata};
use litek8s_protocol::failover::{
    ANNOTATION_ABSENT_PEERS, ANNOTATION_CUT_OFF_ENDPOINTS, ANNOTATION_LAN_PEERS,
    ANNOTATION_UNREACHABLE_PEERS, CONDITION_REACHABLE,
};
use serde_json::{Value, json};

use crate::endpoint_slice::tests::service;
use crate::kind::Kind;
use crate::placement;
use crate::read::{list, text};
use crate::tests::{World, template};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Up,
    /// Renews the agent's Lease; the kubelet has not reported yet.
    Returning,
    /// Renews its Leases, although its peers find it absent.
    Hidden,
    /// Silent; its peers reach it.
    Stopped,
    /// Silent and unreachable, but it answers on its LAN.
    Unreachable,
    Off,
}

pub(super) struct Sites {
    pub(super) world: World,
    states: BTreeMap<&'static str, State>,
    /// The nodes on which pods start, the preferred one first.
    pub(super) room: Vec<&'static str>,
    /// Pairs of a node and a peer that it reaches whatever the peer's state.
    pub(super) reaches: Vec<(&'static str, &'static str)>,
    /// The nodes on which pods do not become ready yet.
    pub(super) starting: Vec<&'static str>,
    /// The nodes whose kubelet is retrying its heartbeat.
    reconnecting: BTreeSet<&'static str>,
    /// Whether an agent sends a heartbeat instead of writing both Leases, unless its report has changed.
    pub(super) has_heartbeats: bool,
    started: u8,
}

impl Sites {
    /// A node whose name ends with `old` reports nothing about its peers.
    pub(super) fn new(nodes: &[&'static str]) -> Self {
        let mut world = World::new();
        world.has_nodes = true;
        for name in nodes {
            world.add(Kind::Node, name, json!({"metadata": {"namespace": "", "labels": {"lan": name[..1]}}}));
            world.add(Kind::Lease, name, json!({"metadata": {"namespace": "kube-node-lease"}}));
            let agent = format!("netwrangler-agent.{name}");
            world.add(Kind::Lease, &agent, json!({"metadata": {"namespace": "kube-system"}}));
        }
        world.add(Kind::Service, "web", service(json!([{"port": 80}])));
        let states = nodes.iter().map(|name| (*name, State::Up)).collect();
        let mut sites = Self {
            world,
            states,
            room: nodes.to_vec(),
            reaches: Vec::new(),
            starting: Vec::new(),
            reconnecting: BTreeSet::new(),
            has_heartbeats: false,
            started: 0,
        };
        sites.run(10);
        sites
    }

    /// Starts a Deployment of one replica, after `change` to its spec.
    pub(super) fn deploy(&mut self, app: &str, change: impl FnOnce(&mut Value)) {
        let mut spec = json!({"selector": {"matchLabels": {"app": app}}, "template": template(app, "v1")});
        change(&mut spec);
        self.world.add(Kind::Deployment, app, json!({"spec": spec}));
        self.run(2);
    }

    pub(super) fn set(&mut self, nodes: &[&'static str], state: State, seconds: i64) {
        if state == State::Up {
            self.reconnecting.extend(nodes);
        }
        self.states.extend(nodes.iter().map(|name| (*name, state)));
        self.run(seconds);
    }

    pub(super) fn run(&mut self, seconds: i64) {
        for _ in 0..seconds / 2 {
            self.world.pass(2);
            self.schedule();
            for (name, state) in self.states.clone() {
                if matches!(state, State::Up | State::Hidden | State::Returning) {
                    self.renew(name);
                }
                if matches!(state, State::Up | State::Hidden) {
                    self.run_kubelet(name);
                }
                self.world.settle();
            }
        }
    }

    /// The nodes' clocks began in 1970.
    fn node_time(&self) -> String {
        metadata::time(self.world.now).replace("2024", "1970")
    }

    pub(super) fn renew(&mut self, name: &'static str) {
        let peers = |wanted: fn(State, bool) -> bool| {
            let others = self
                .states
                .iter()
                .filter(|(peer, _)| **peer != name && !self.reaches.contains(&(name, **peer)));
            let listed = others.filter(|(peer, state)| wanted(**state, peer[..1] == name[..1]));
            listed.map(|(peer, _)| *peer).collect::<Vec<_>>().join(",")
        };
        let unreachable = peers(|state, _| matches!(state, State::Off | State::Hidden | State::Unreachable));
        let absent = peers(|state, on_lan| on_lan && matches!(state, State::Off | State::Hidden));
        let lan = peers(|_, on_lan| on_lan);
        let now = self.node_time();
        let agent = format!("netwrangler-agent.{name}");
        let is_stored = |lease: &Value| {
            let annotations = &lease["metadata"]["annotations"];
            lease["metadata"]["name"] == agent
                && annotations[ANNOTATION_UNREACHABLE_PEERS] == unreachable
                && annotations[ANNOTATION_ABSENT_PEERS] == absent
        };
        if self.has_heartbeats && self.world.list(Kind::Lease).iter().any(is_stored) {
            let heartbeat = Heartbeat::new(name, 0, self.world.now, Timeouts::default(), true);
            return self.world.heartbeat(&heartbeat);
        }
        self.world.edit_in("kube-system", Kind::Lease, &agent, |lease| {
            lease["spec"]["renewTime"] = json!(now);
            if !name.ends_with("old") {
                lease["metadata"]["annotations"] = json!({
                    ANNOTATION_UNREACHABLE_PEERS: unreachable, ANNOTATION_ABSENT_PEERS: absent, ANNOTATION_LAN_PEERS: lan,
                });
            }
        });
    }

    fn run_kubelet(&mut self, node: &str) {
        let now = self.node_time();
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": now});
        let is_ready = condition::is_true(&self.node(node), "Ready");
        if !is_ready {
            self.world
                .edit_in("", Kind::Node, node, |node| condition::put(&mut node["status"], ready.clone()));
        }
        let is_due = self.reconnecting.remove(node) || self.world.now.as_second() % 10 == 0;
        if !is_ready || (is_due && !self.has_heartbeats) {
            self.world.edit_in("kube-node-lease", Kind::Lease, node, |lease| {
                lease["spec"]["renewTime"] = json!(now)
            });
        }
        for pod in self.world.list(Kind::Pod).iter().filter(|pod| pod["spec"]["nodeName"] == node) {
            let name = metadata::text(pod, "name");
            if metadata::is_deleting(pod) {
                self.world.gone(Kind::Pod, name);
            } else if !condition::is_true(pod, "Ready") && !self.starting.contains(&node) {
                self.world.edit(Kind::Pod, name, |pod| condition::put(&mut pod["status"], ready.clone()));
            }
        }
    }

    /// Binds pods, and gives them the toleration that admission would. The n-th has the address 10.42.0.n.
    fn schedule(&mut self) {
        for pod in self.world.list(Kind::Pod).iter().filter(|pod| pod["status"]["phase"] == "Pending") {
            let spec = placement::constraints(&pod["spec"]).unwrap();
            let nodes = self.world.index().1.nodes();
            let fits = |name: &&str| {
                let node = nodes.get(name).map(|node| &node.placement);
                node.is_some_and(|node| node.is_selected(&spec) && !node.repels(&spec, &["NoSchedule"]))
            };
            let Some(node) = self.room.iter().copied().find(fits) else { continue };
            self.started += 1;
            let address = format!("10.42.0.{}", self.started);
            self.world.edit(Kind::Pod, metadata::text(pod, "name"), |pod| {
                pod["spec"]["nodeName"] = json!(node);
                if pod["spec"]["tolerations"].is_null() {
                    pod["spec"]["tolerations"] = tolerations(Some(300));
                }
                pod["status"] = json!({"phase": "Running", "podIP": address});
            });
        }
    }

    pub(super) fn node(&self, name: &str) -> Value {
        self.world.list(Kind::Node).into_iter().find(|node| node["metadata"]["name"] == name).unwrap()
    }

    /// The reason of the node's condition; empty without one.
    pub(super) fn verdict(&self, name: &str) -> String {
        let node = self.node(name);
        condition::find(&node["status"], CONDITION_REACHABLE).map_or("", |it| text(&it["reason"])).to_owned()
    }

    /// The nodes of an application's pods that are not being deleted, the oldest pod first.
    pub(super) fn placed(&self, app: &str) -> Vec<String> {
        let pods = self.world.list(Kind::Pod);
        let active =
            pods.iter().filter(|pod| pod["metadata"]["labels"]["app"] == app && !metadata::is_deleting(pod));
        active.map(|pod| text(&pod["spec"]["nodeName"]).to_owned()).collect()
    }

    /// For each endpoint of the Service `web` its node, and whether it is `ready` and `cut-off`.
    pub(super) fn endpoints(&self) -> Vec<String> {
        let slice = self.world.list(Kind::EndpointSlice).remove(0);
        let cut_off = text(&slice["metadata"]["annotations"][ANNOTATION_CUT_OFF_ENDPOINTS]);
        let describe = |endpoint: &Value| {
            let ready = if endpoint["conditions"]["ready"] == true { " ready" } else { "" };
            let is_cut_off = cut_off.split(',').any(|address| endpoint["addresses"][0] == address);
            format!("{}{ready}{}", text(&endpoint["nodeName"]), if is_cut_off { " cut-off" } else { "" })
        };
        list(&slice["endpoints"]).iter().map(describe).collect()
    }
}

pub(super) fn tolerations(seconds: Option<i64>) -> Value {
    let key = "node.kubernetes.io/unreachable";
    json!([{"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}])
}
