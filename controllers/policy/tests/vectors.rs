//! The cases that Cyclonus generates, with the verdicts of its own engine, against the model and the compiler.
//!
//! `LITEK8S_POLICY_VECTORS` names their file. It is not in this repository, so only `make policy-vectors` runs this.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "the cases come from a file")]

#[path = "compiler/wire.rs"]
mod wire;

use std::collections::BTreeMap;
use std::io::Read;
use std::net::IpAddr;

use k8s_openapi::api::networking::v1::NetworkPolicy;
use litek8s_crds::policy::{Port, Protocol};
use litek8s_policy_compiler::Cluster;
use litek8s_policy_compiler::model::{Connection, Model};
use serde::Deserialize;
use serde_json::json;

type Labels = BTreeMap<String, String>;

#[derive(Deserialize)]
struct Vectors {
    cases: Vec<Case>,
    #[serde(flatten)]
    start: Workloads,
}

#[derive(Clone, Deserialize)]
struct Workloads {
    namespaces: BTreeMap<String, Labels>,
    /// By `NAMESPACE/NAME`.
    pods: BTreeMap<String, Pod>,
}

#[derive(Clone, Deserialize)]
struct Pod {
    ip: IpAddr,
    labels: Labels,
}

#[derive(Deserialize)]
struct Case {
    n: u32,
    steps: Vec<Step>,
}

#[derive(Deserialize)]
struct Step {
    actions: Option<Vec<BTreeMap<String, Option<Action>>>>,
    /// All that exist after the actions.
    policies: Option<Vec<NetworkPolicy>>,
    expected: Vec<Expected>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Action {
    namespace: String,
    pod: String,
    labels: Labels,
}

/// `.` is allowed, `X` denied.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Expected {
    from: String,
    to: String,
    proto: Protocol,
    port: u16,
    r#in: char,
    eg: char,
}

impl Workloads {
    fn act(&mut self, verb: &str, Action { namespace, pod, labels }: Action) {
        let pod = format!("{namespace}/{pod}");
        match verb {
            "CreateNamespace" | "SetNamespaceLabels" => drop(self.namespaces.insert(namespace, labels)),
            "DeleteNamespace" => self.pods.retain(|name, _| !name.starts_with(&format!("{namespace}/"))),
            "CreatePod" => {
                let ip = IpAddr::from([192, 168, 1, 1 + u8::try_from(self.pods.len()).unwrap()]);
                self.pods.insert(pod, Pod { ip, labels });
            }
            "SetPodLabels" => self.pods.get_mut(&pod).unwrap().labels = labels,
            "DeletePod" => drop(self.pods.remove(&pod)),
            _ => assert!(verb.ends_with("Policy"), "unknown action {verb}"),
        }
    }

    fn cluster(&self, policies: Vec<NetworkPolicy>) -> Cluster {
        let port = |protocol: Protocol, number: u16| {
            let name = format!("serve-{number}-{}", protocol.name().to_lowercase());
            json!({"name": name, "containerPort": number, "protocol": protocol})
        };
        let ports: Vec<_> = Protocol::ALL.into_iter().flat_map(|it| [port(it, 80), port(it, 81)]).collect();
        let pods = self.pods.iter().enumerate().map(|(index, (uid, pod))| {
            let (namespace, name) = uid.split_once('/').unwrap();
            json!({"metadata": {"namespace": namespace, "name": name, "uid": uid, "labels": pod.labels},
                "spec": {"nodeName": format!("node-{}", index % 2), "containers": [{"name": "main", "ports": ports}]},
                "status": {"phase": "Running", "podIP": pod.ip}})
        });
        let namespaces = self
            .namespaces
            .iter()
            .map(|(name, labels)| json!({"metadata": {"name": name, "labels": labels}}));
        Cluster {
            namespaces: serde_json::from_value(namespaces.collect()).unwrap(),
            pods: serde_json::from_value(pods.collect()).unwrap(),
            policies,
            ..Cluster::default()
        }
    }
}

#[test]
fn all_cases_agree() {
    let path =
        std::env::var("LITEK8S_POLICY_VECTORS").expect("LITEK8S_POLICY_VECTORS names the file of the cases");
    let mut text = String::new();
    flate2::read::GzDecoder::new(std::fs::read(path).unwrap().as_slice()).read_to_string(&mut text).unwrap();
    let Vectors { cases, start } = serde_json::from_str(&text).unwrap();
    let (count, mut connections, mut wrong) = (cases.len(), 0, Vec::new());
    for case in cases {
        let mut workloads = start.clone();
        for step in case.steps {
            for (verb, action) in step.actions.into_iter().flatten().flatten() {
                action.into_iter().for_each(|action| workloads.act(&verb, action));
            }
            let cluster = workloads.cluster(step.policies.unwrap_or_default());
            let (model, nodes) = (Model::new(&cluster), wire::Nodes::of(&cluster.compile()));
            for expected in step.expected {
                let (source, destination) =
                    (workloads.pods[&expected.from].ip, workloads.pods[&expected.to].ip);
                let port = Some(Port { protocol: expected.proto, number: expected.port });
                let connection = Connection { source, destination, port };
                let verdict = model.judge_by_policies(&connection);
                let by_model = [verdict.egress.allowed, verdict.ingress.allowed];
                let by_nodes =
                    [true, false].map(|egress| nodes.dropped_by(&connection, egress, false).is_none());
                if [by_model, by_nodes] != [[expected.eg == '.', expected.r#in == '.']; 2] {
                    wrong.push(format!(
                        "case {}: {expected:?}: model {by_model:?}, nodes {by_nodes:?}",
                        case.n
                    ));
                }
                connections += 1;
            }
        }
    }
    assert!(connections > 0, "the file has no cases");
    assert!(wrong.is_empty(), "{} verdicts differ, first: {:#?}", wrong.len(), &wrong[..wrong.len().min(20)]);
    println!("{count} cases agree, in {connections} connections");
}
