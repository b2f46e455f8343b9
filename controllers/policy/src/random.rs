//! Clusters that follow from a seed, for the tests of the compiler and of the kernel's rules.
//!
//! Labels, ports and networks come from small pools, so that rules match often and overlap. Node `n` is `node-n` at
//! 192.168.0.(n+1), and its pod `k` has 10.42.n.(k+2) and fd42:0:0:n::(k+2). Every pod runs and has a network of its own.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::Cluster;

/// The ports that policies and pods mention.
pub const PORTS: [u16; 4] = [53, 80, 81, 8080];
/// The address of the cluster's DNS.
pub const DNS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 43, 0, 10));
/// Addresses outside the cluster that policies tell apart.
pub const OUTSIDE: [IpAddr; 4] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 5)),
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 200)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 5)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 1, 0, 0, 0, 0, 5)),
];

const NAMESPACES: [&str; 3] = ["x", "y", "kube-system"];
const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];
const PORT_NAMES: [&str; 3] = ["http", "admin", "dns"];
/// Networks, each with some that lie in it.
const NETWORKS: [(&str, [&str; 3]); 6] = [
    ("0.0.0.0/0", ["10.42.0.0/16", "10.42.0.0/30", "203.0.113.128/25"]),
    ("10.42.0.0/16", ["10.42.1.0/24", "10.42.0.3/32", "10.42.0.2/31"]),
    ("203.0.113.0/24", ["203.0.113.5/32", "203.0.113.0/25", "203.0.113.192/26"]),
    ("::/0", ["fd42::/16", "fd42::2/127", "2001:db8:1::/48"]),
    ("fd42::/32", ["fd42:0:0:1::/64", "fd42::3/128", "fd42::4/126"]),
    ("2001:db8::/32", ["2001:db8::5/128", "2001:db8::/48", "2001:db8:1::/64"]),
];

/// How many objects a cluster has.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// Nodes; from 1 to 250.
    pub nodes: usize,
    /// Pods in all, spread over the nodes in turn.
    pub pods: usize,
    /// NetworkPolicies.
    pub policies: usize,
    /// ClusterNetworkPolicies.
    pub cluster_policies: usize,
}

impl Default for Shape {
    fn default() -> Shape {
        Shape { nodes: 2, pods: 8, policies: 5, cluster_policies: 2 }
    }
}

/// The cluster of a seed. Clusters of one shape have the same names, so one can be changed into another.
pub fn cluster(seed: u64, shape: &Shape) -> Cluster {
    let mut random = Random(seed);
    let dns = json!({
        "metadata": {"name": "kube-dns", "namespace": "kube-system"},
        "spec": {"clusterIP": DNS},
    });
    Cluster {
        namespaces: typed(
            NAMESPACES.iter().map(|name| json!({"metadata": {"name": name, "labels": random.labels()}})),
        ),
        nodes: typed((0..shape.nodes).map(|number| random.node(number))),
        pods: typed((0..shape.pods).map(|number| random.pod(number, shape.nodes.max(1)))),
        policies: typed((0..shape.policies).map(|number| random.policy(number))),
        cluster_policies: typed((0..shape.cluster_policies).map(|number| random.cluster_policy(number))),
        dns_service: typed([dns].into_iter()).pop(),
    }
}

#[expect(clippy::expect_used, reason = "a test must not go on without an object")]
fn typed<T: DeserializeOwned>(objects: impl Iterator<Item = Value>) -> Vec<T> {
    objects
        .map(|object| litek8s_codec::decode_value(&object).expect("a generated object has its type"))
        .collect()
}

/// SplitMix64, seeded with its field.
#[derive(Debug, Clone)]
pub struct Random(pub u64);

impl Random {
    /// A number from 0 to `bound - 1`.
    pub fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) >> 32).unwrap_or(0) % bound.max(1)
    }

    fn pick<T: Copy>(&mut self, pool: &[T]) -> T {
        pool[self.below(pool.len())]
    }

    fn several(&mut self, least: usize, most: usize, mut make: impl FnMut(&mut Random) -> Value) -> Value {
        (0..least + self.below(most - least + 1)).map(|_| make(self)).collect()
    }

    fn labels(&mut self) -> Value {
        let mut labels = json!({"app": self.pick(&["a", "b", "c"])});
        if self.below(2) == 0 {
            labels["tier"] = self.pick(&["a", "b"]).into();
        }
        labels
    }

    fn selector(&mut self) -> Value {
        let key = self.pick(&["app", "tier"]);
        let requires = |operator, values: &[&str]| json!({"matchExpressions": [{"key": key, "operator": operator, "values": values}]});
        match self.below(9) {
            0..=2 => json!({}),
            3 | 4 => json!({"matchLabels": {key: self.pick(&["a", "b"])}}),
            5 => requires("In", &["c", self.pick(&["a", "b"])]),
            6 => requires("NotIn", &[self.pick(&["a", "b"])]),
            7 => requires("Exists", &[]),
            _ => requires("DoesNotExist", &[]),
        }
    }

    fn namespace_selector(&mut self) -> Value {
        if self.below(3) == 0 {
            return json!({"matchLabels": {"kubernetes.io/metadata.name": self.pick(&NAMESPACES)}});
        }
        self.selector()
    }

    fn node(&mut self, number: usize) -> Value {
        json!({
            "metadata": {"name": format!("node-{number}"), "labels": self.labels()},
            "status": {
                "addresses": [{"type": "InternalIP", "address": format!("192.168.0.{}", number + 1)}],
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        })
    }

    fn pod(&mut self, number: usize, nodes: usize) -> Value {
        let (node, host) = (number % nodes, number / nodes + 2);
        let ports = self.several(0, 3, |random| {
            let protocol = random.pick(&["TCP", "TCP", "UDP", "SCTP"]);
            json!({"name": random.pick(&PORT_NAMES), "containerPort": random.pick(&PORTS), "protocol": protocol})
        });
        json!({
            "metadata": {
                "name": format!("pod-{number}"),
                "namespace": NAMESPACES[number % 5 / 2],
                "uid": format!("00000000-0000-4000-8000-{number:012}"),
                "labels": self.labels(),
            },
            "spec": {"nodeName": format!("node-{node}"), "containers": [{"name": "main", "ports": ports}]},
            "status": {
                "phase": "Running",
                "podIPs": [{"ip": format!("10.42.{node}.{host}")}, {"ip": format!("fd42:0:0:{node:x}::{host:x}")}],
            },
        })
    }

    fn metadata(&mut self, name: &str) -> Value {
        let audit = (self.below(6) == 0).to_string();
        json!({"name": name, "annotations": {litek8s_crds::policy::ANNOTATION_AUDIT: audit}})
    }

    fn policy(&mut self, number: usize) -> Value {
        let mut metadata = self.metadata(&format!("policy-{number}"));
        metadata["namespace"] = NAMESPACES[number % 5 / 2].into();
        let mut rules = |peers: &str| {
            self.several(0, 3, |random| {
                json!({peers: random.several(0, 2, Random::peer), "ports": random.several(0, 2, Random::port)})
            })
        };
        let (ingress, egress) = (rules("from"), rules("to"));
        let types: &[&str] = match self.below(25) {
            0 => &["egress"],
            1..=6 => &[],
            7..=12 => &["Ingress"],
            13..=18 => &["Egress"],
            _ => &["Ingress", "Egress"],
        };
        let spec = json!({"podSelector": self.selector(), "policyTypes": types, "ingress": ingress, "egress": egress});
        json!({"metadata": metadata, "spec": spec})
    }

    fn peer(&mut self) -> Value {
        match self.below(4) {
            0 => json!({"podSelector": self.selector()}),
            1 => json!({"namespaceSelector": self.namespace_selector()}),
            2 => json!({"namespaceSelector": self.namespace_selector(), "podSelector": self.selector()}),
            _ => {
                let (cidr, inside) = self.pick(&NETWORKS);
                json!({"ipBlock": {"cidr": cidr, "except": self.several(0, 3, |random| random.pick(&inside).into())}})
            }
        }
    }

    fn port(&mut self) -> Value {
        let (protocol, port) = (self.pick(&PROTOCOLS), self.pick(&PORTS));
        match self.below(7) {
            0 => json!({"protocol": protocol}),
            1 => json!({"port": port}),
            2 => json!({"protocol": protocol, "port": port, "endPort": port + self.pick(&[0, 1, 27, 8000])}),
            3 => json!({"port": self.pick(&PORT_NAMES)}),
            4 => json!({"protocol": protocol, "port": self.pick(&PORT_NAMES)}),
            _ => json!({"protocol": protocol, "port": port}),
        }
    }

    fn cluster_policy(&mut self, number: usize) -> Value {
        let mut rules = |peers: &str| {
            self.several(0, 3, |random| {
                json!({
                    "action": random.pick(&["Accept", "Deny", "Pass"]),
                    peers: random.several(1, 2, |random| random.cluster_peer(peers == "to")),
                    "protocols": random.several(0, 2, Random::cluster_protocol),
                })
            })
        };
        let (ingress, egress) = (rules("from"), rules("to"));
        json!({
            "metadata": self.metadata(&format!("cluster-{number}")),
            "spec": {
                "tier": self.pick(&["Admin", "Baseline"]),
                "priority": self.below(3),
                "subject": self.cluster_peer(false),
                "ingress": ingress,
                "egress": egress,
            },
        })
    }

    fn cluster_peer(&mut self, is_destination: bool) -> Value {
        match self.below(if is_destination { 40 } else { 25 }) {
            0 => json!({"domainNames": ["example.org"]}),
            1..=12 => json!({"namespaces": self.namespace_selector()}),
            13..=24 => {
                json!({"pods": {"namespaceSelector": self.namespace_selector(), "podSelector": self.selector()}})
            }
            25..=29 => json!({"nodes": self.selector()}),
            _ => {
                let (cidr, [a, b, c]) = self.pick(&NETWORKS);
                json!({"networks": [self.pick(&[cidr, cidr, a, b, c])]})
            }
        }
    }

    fn cluster_protocol(&mut self) -> Value {
        let (protocol, port) = (self.pick(&["tcp", "udp", "sctp"]), self.pick(&PORTS));
        match self.below(4) {
            0 => json!({"destinationNamedPort": self.pick(&PORT_NAMES)}),
            1 => json!({protocol: {"destinationPort": {"range": {"start": port, "end": port + 27}}}}),
            _ => json!({protocol: {"destinationPort": {"number": port}}}),
        }
    }
}
