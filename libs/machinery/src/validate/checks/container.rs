//! Checks of a pod's containers against each other and against the pod: names, ports, restarts, probes and hooks.

use std::collections::BTreeSet;

use super::Checks;
use crate::field::FieldError;
use crate::resource::NameRule;
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[
    ("containers", containers),
    ("container-port", container_port),
    ("header-names", header_names),
    ("only-one", only_one),
];

const LISTS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];
/// The fields that only a container has which keeps running.
const OF_LONG_RUNNING: [&str; 4] = ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"];
const MAX_RESTART_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;

/// Visits the regular, init and ephemeral containers of a pod's spec.
pub(super) fn each<'v>(spec: Field<'v, '_>, mut visit: impl FnMut(Field<'v, '_>)) {
    for list in LISTS {
        spec.get(list).items().for_each(&mut visit);
    }
}

fn containers(spec: Field) {
    let mut names = BTreeSet::new();
    each(spec, |container| {
        let name = container.get("name");
        if name.require() {
            name.name(NameRule::Label);
            if !names.insert(name.str()) {
                name.duplicate();
            }
        }
        resize_policy(container.get("resizePolicy"), spec);
        restart_rules(container);
        if container.get("lifecycle").is_set() {
            lifecycle(container.get("lifecycle"), spec);
        }
    });
    let mut taken = BTreeSet::new();
    for container in spec.get("containers").items() {
        host_ports(container, spec.get("hostNetwork").is_true(), &mut taken);
    }
    for container in spec.get("initContainers").items() {
        // They run one at a time.
        host_ports(container, false, &mut BTreeSet::new());
        if container.get("restartPolicy").str() != "Always" {
            for field in OF_LONG_RUNNING {
                container
                    .get(field)
                    .forbid("may not be set for init containers without restartPolicy=Always");
            }
        }
    }
    let ephemeral = spec.get("ephemeralContainers");
    if !ephemeral.is_empty() {
        let others = spec.get("containers").list().iter().chain(spec.get("initContainers").list());
        let targets = others.filter_map(|container| container["name"].as_str()).collect();
        ephemeral.items().for_each(|container| ephemeral_container(container, &targets));
    }
}

fn host_ports<'v>(
    container: Field<'v, '_>,
    host_network: bool,
    taken: &mut BTreeSet<(&'v str, &'v str, i64)>,
) {
    for port in container.get("ports").items() {
        let host_port = port.get("hostPort");
        let Some(number) = host_port.int().filter(|number| *number != 0) else { continue };
        if host_network && port.get("containerPort").int() != Some(number) {
            host_port.invalid("must match `containerPort` when `hostNetwork` is true");
        }
        let (protocol, address) = (port.get("protocol").str(), port.get("hostIP").str());
        if !taken.insert((protocol, address, number)) {
            host_port.report(|path| FieldError::duplicate(path, format!("{protocol}/{address}/{number}")));
        }
    }
}

/// Ephemeral containers get no resources, ports, probes or subPaths, and their target is a container of the pod.
fn ephemeral_container(container: Field, targets: &BTreeSet<&str>) {
    const DETAIL: &str = "cannot be set for an Ephemeral Container";
    let reserving = ["ports", "resources", "resizePolicy", "restartPolicy", "restartPolicyRules"];
    for field in OF_LONG_RUNNING.into_iter().chain(reserving) {
        if !container.get(field).is_empty() {
            container.get(field).forbidden(DETAIL);
        }
    }
    for mount in container.get("volumeMounts").items() {
        for field in ["subPath", "subPathExpr"].into_iter().filter(|field| !mount.get(field).is_empty()) {
            mount.get(field).forbidden(DETAIL);
        }
    }
    let target = container.get("targetContainerName");
    if !target.is_empty() && !targets.contains(target.str()) {
        target.not_found();
    }
}

fn resize_policy(list: Field, spec: Field) {
    let mut resources = BTreeSet::new();
    for policy in list.items() {
        let (resource, restart) = (&policy.value()["resourceName"], &policy.value()["restartPolicy"]);
        if !resources.insert(resource.as_str()) {
            policy.with(resource).duplicate();
        }
        for (value, known) in [(resource, ["cpu", "memory"]), (restart, ["NotRequired", "RestartContainer"])]
        {
            if list.with(value).require() {
                list.with(value).among(&known);
            }
        }
        if spec.get("restartPolicy").str() == "Never" && *restart != "NotRequired" {
            list.with(restart).invalid("must be 'NotRequired' when `restartPolicy` is 'Never'");
        }
    }
}

/// KEP-5307.
fn restart_rules(container: Field) {
    let (policy, rules) = (container.get("restartPolicy"), container.get("restartPolicyRules"));
    policy.among(&["Always", "Never", "OnFailure"]);
    if !rules.is_empty() && !policy.is_set() {
        policy.required("must specify restartPolicy when restart rules are used");
    }
    rules.max_items(MAX_RESTART_RULES);
    for rule in rules.items() {
        rule.get("action").must_be_among(&["Restart", "RestartAllContainers"]);
        let codes = rule.get("exitCodes");
        if codes.is_set() {
            codes.get("operator").must_be_among(&["In", "NotIn"]);
            codes.get("values").max_items(MAX_EXIT_CODES);
        } else {
            codes.required("must be specified");
        }
    }
}

fn lifecycle(lifecycle: Field, spec: Field) {
    for hook in ["postStart.sleep", "preStop.sleep"] {
        let sleep = lifecycle.get(hook);
        let seconds = sleep.get("seconds").int().unwrap_or(0);
        if let Some(grace) = spec.get("terminationGracePeriodSeconds").int()
            && sleep.is_set()
            && !(0..=grace).contains(&seconds)
        {
            let detail =
                format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
            sleep.invalid_as(seconds, detail);
        }
    }
    let signal = lifecycle.get("stopSignal");
    match spec.get("os.name").str() {
        "" => signal.forbid("may not be set for containers with empty `spec.os.name`"),
        "windows" => _ = signal.among(&["SIGKILL", "SIGTERM"]),
        _ => {}
    }
}

fn container_port(port: Field) {
    let number = port.get("containerPort");
    if number.int().unwrap_or(0) == 0 {
        number.required("");
    } else {
        number.port();
    }
}

fn header_names(headers: Field) {
    for name in headers.list().iter().map(|header| header["name"].as_str().unwrap_or_default()) {
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            let detail = "a valid HTTP header must consist of alphanumeric characters or '-' (e.g. 'X-Header-Name', regex used for validation is '[-A-Za-z0-9]+')";
            headers.invalid_as(name, detail);
        }
    }
}

fn only_one(number: Field) {
    if number.int() != Some(1) {
        number.invalid("must be 1");
    }
}
