//! What holds whatever happens in whichever order. The simulated node asserts the rest: no container runs twice or
//! without a sandbox, nothing is torn down under a container, no timer lies in the past.

use proptest::prelude::*;
use serde_json::json;

use super::node::{Node, container, plain, sidecar};

const NAMES: [&str; 4] = ["init", "proxy", "app", "other"];
const OPERATIONS: [&str; 9] = [
    "volumes",
    "sandbox",
    "teardown",
    "resize",
    "pull app:1",
    "start other",
    "PostStart app",
    "PreStop app",
    "Liveness app",
];

#[derive(Debug, Clone)]
enum Step {
    Exit(&'static str, i32),
    Toggle(&'static str),
    Deafen(&'static str),
    Pass(u8),
    Image(u8),
    Cpu(u8),
    RestartAgent,
    Reboot,
    Delete,
}

fn step() -> impl Strategy<Value = Step> {
    let name = || prop::sample::select(&NAMES[..]);
    prop_oneof![
        10 => (name(), 0..2).prop_map(|(name, code)| Step::Exit(name, code)),
        4 => prop::sample::select(&OPERATIONS[..]).prop_map(Step::Toggle),
        2 => name().prop_map(Step::Deafen),
        6 => (1..60u8).prop_map(Step::Pass),
        2 => (1..3u8).prop_map(Step::Image),
        2 => (1..3u8).prop_map(Step::Cpu),
        3 => Just(Step::RestartAgent),
        2 => Just(Step::Reboot),
        1 => Just(Step::Delete),
    ]
}

fn apply(node: &mut Node, step: Step) {
    match step {
        Step::Exit(name, code) if node.running.values().any(|running| running == name) => {
            node.exit(name, code)
        }
        Step::Exit(..) => {}
        Step::Toggle(what) => _ = node.failing.remove(what) || node.failing.insert(what.to_owned()),
        Step::Deafen(name) => _ = node.deaf.insert(name.to_owned()),
        Step::Pass(seconds) => node.pass(seconds.into()),
        Step::Image(tag) => node.edit("/spec/containers/0/image", json!(format!("app:{tag}"))),
        Step::Cpu(cores) => node.edit("/spec/containers/0/resources/limits/cpu", json!(cores.to_string())),
        Step::RestartAgent => node.restart_agent(),
        Step::Reboot => node.reboot(),
        Step::Delete => node.delete(30),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn phases_and_counts_never_go_back_and_every_pod_recovers_and_ends(
        policy in prop::sample::select(&["Always", "OnFailure", "Never"][..]),
        restarts_all in prop::option::of(prop::sample::select(&NAMES[..])),
        steps in prop::collection::vec(step(), 0..30),
    ) {
        let hooks = json!({"postStart": {}, "preStop": {}});
        let app = container("app", json!({"lifecycle": hooks, "livenessProbe": {}, "resources": {"limits": {"cpu": "1"}}}));
        let mut all = [plain("init"), sidecar("proxy"), app, plain("other")];
        if let Some(cause) = all.iter_mut().find(|one| one["name"].as_str() == restarts_all) {
            cause["restartPolicyRules"] = json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "NotIn", "values": [0]}}]);
        }
        let (init, main) = all.split_at(2);
        let mut node = Node::started(json!({"restartPolicy": policy, "initContainers": init, "containers": main}));
        let rank = |node: &Node| ["Pending", "Running"].iter().position(|phase| *phase == node.phase()).unwrap_or(2);
        for step in steps {
            let (phase, before) = (node.phase().to_owned(), rank(&node));
            let counts = NAMES.map(|name| node.container(name).restart_count);
            apply(&mut node, step);
            prop_assert!(rank(&node) >= before && (before < 2 || node.phase() == phase));
            prop_assert!(NAMES.iter().zip(counts).all(|(name, count)| node.container(name).restart_count >= count));
            prop_assert!(rank(&node) < 2 || (node.running.is_empty() && !node.has_sandbox));
            prop_assert!(policy != "Never" || restarts_all.is_some() || node.container("init").restart_count + node.container("other").restart_count == 0);
        }
        node.failing.clear();
        node.pass(700.0);
        if node.running.values().any(|name| name == "init") {
            node.exit("init", 0);
            node.pass(700.0);
        }
        if policy == "Always" && !node.state.is_terminating() {
            prop_assert!(node.holds("Ready") && !node.holds("PodResizeInProgress"), "{:#?}", node.status);
        }
        node.delete(30);
        node.pass(40.0);
        prop_assert!(node.state.is_finished() && rank(&node) == 2);
    }
}
