//! Why a probe fails, by its settings and by what the node has observed. A probe may be right and its program unwell, so an
//! answer of the program is no reason to change the probe. Pure.

use k8s_openapi::api::core::v1::{Container, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::start_faults::without_arguments;
use crate::inspections::{Explanation, Inspection, declared_ports};

/// How rustls and Go's TLS client report an answer in plain text.
const NOT_TLS: [&str; 3] = ["invalidcontenttype", "http response to https", "does not look like a tls"];

const TIMEOUTS: [&str; 3] = ["timeout", "timed out", "deadline exceeded"];
const SETTING: &str = "the probe's port";

/// `failure` is the message of the Event. `was_stopped` is whether the node has ended the container for it.
pub(super) fn explain(
    container: Option<&Container>,
    failure: &str,
    facts: Inspection<'_>,
    was_stopped: bool,
) -> Explanation {
    let explain = |container: &Container| {
        let probe = match failure.split(' ').next()? {
            "Liveness" => &container.liveness_probe,
            "Readiness" => &container.readiness_probe,
            "Startup" => &container.startup_probe,
            _ => {
                return Some(Explanation {
                    evidence: Some("the container's postStart hook fails".to_owned()),
                    fix: None,
                });
            }
        };
        of_probe(container, probe.as_ref()?, &failure.to_lowercase(), facts, was_stopped)
    };
    container.and_then(explain).unwrap_or_default()
}

fn of_probe(
    container: &Container,
    probe: &Probe,
    failure: &str,
    facts: Inspection<'_>,
    was_stopped: bool,
) -> Option<Explanation> {
    let is_https = probe.http_get.as_ref().is_some_and(|http| http.scheme.as_deref() == Some("HTTPS"));
    if is_https && NOT_TLS.iter().any(|words| failure.contains(words)) {
        return Some(Explanation::new("that port does not use TLS", "set the probe's scheme to HTTP"));
    }
    // The program has answered.
    if failure.contains("statuscode") {
        return None;
    }
    if let Some(exec) = &probe.exec {
        let facts = match facts {
            Ok(facts) => facts,
            Err(why) => return Some(Explanation::not_checked(why)),
        };
        let program = exec.command.as_ref()?.first()?;
        return facts.containers.get(&container.name)?.missing_probe_programs.contains(program).then(|| {
            let fix = "correct the probe's command, which must be a program in the image";
            let program = without_arguments(program);
            Explanation::new(format!("neither the image nor a volume has the program {program}"), fix)
        });
    }
    let port = port(container, probe)?;
    let declared = declared_ports([container]);
    let listeners =
        facts.map(|facts| if was_stopped { &facts.listeners_when_stopped } else { &facts.listeners });
    let (mut cause, is_closed) = match listeners {
        Ok(Some(listeners)) => {
            (Explanation::of_port(listeners, port, SETTING), listeners.iter().all(|at| at.port() != port))
        }
        Ok(None) | Err(_) if failure.contains("refused") => {
            (Explanation::of_declared(&declared, port, SETTING), true)
        }
        Ok(None) => (Explanation::default(), false),
        Err(why) => (Explanation::not_checked(why), false),
    };
    // A program that declares the port may open it after its others.
    if was_stopped && is_closed && (cause.fix.is_none() || declared.contains(&port)) {
        cause.fix = Some(more_time(container, probe, failure, port));
    } else if cause.fix.is_none() && TIMEOUTS.iter().any(|words| failure.contains(words)) {
        let waits = format!("the probe's timeoutSeconds is {}", probe.timeout_seconds.unwrap_or(1));
        cause.evidence =
            Some(cause.evidence.map_or_else(|| waits.clone(), |seen| format!("{seen}; {waits}")));
    }
    Some(cause)
}

/// The fix for a program that is stopped before it listens.
fn more_time(container: &Container, probe: &Probe, failure: &str, port: u16) -> String {
    let attempts =
        i64::from(probe.failure_threshold.unwrap_or(3)) * i64::from(probe.period_seconds.unwrap_or(10));
    let seconds = i64::from(probe.initial_delay_seconds.unwrap_or(0)) + attempts;
    let step = match (failure.starts_with("startup"), &container.startup_probe) {
        (true, _) => "raise the startupProbe's failureThreshold".to_owned(),
        (false, None) => "give it more time with a startupProbe".to_owned(),
        (false, Some(_)) => format!("make the startupProbe wait for port {port}"),
    };
    format!(
        "the probe allows about {seconds} s for the program to listen on port {port}; if it is still starting then, {step}"
    )
}

/// `None` for a probe of another host.
fn port(container: &Container, probe: &Probe) -> Option<u16> {
    let http = probe.http_get.as_ref().map(|http| (&http.host, &http.port));
    let number = match http.or(probe.tcp_socket.as_ref().map(|tcp| (&tcp.host, &tcp.port))) {
        Some((Some(host), _)) if !host.is_empty() => return None,
        Some((_, IntOrString::Int(number))) => *number,
        Some((_, IntOrString::String(name))) => {
            container.ports.iter().flatten().find(|port| port.name.as_ref() == Some(name))?.container_port
        }
        None => probe.grpc.as_ref()?.port,
    };
    number.try_into().ok()
}

#[cfg(test)]
mod tests {
    use litek8s_podspec::facts::PodFacts;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_program_that_is_stopped_before_it_listens_gets_more_time() {
        let silent: PodFacts = from_value(json!({"listenersWhenStopped": []})).unwrap();
        let partly: PodFacts = from_value(json!({"listenersWhenStopped": ["0.0.0.0:9090"]})).unwrap();
        for (kind, declared, facts, expected) in [
            (
                "Liveness",
                80,
                Ok(&silent),
                "about 30 s for the program to listen on port 81; if it is still starting then, give",
            ),
            ("Startup", 80, Ok(&silent), "raise the startupProbe's failureThreshold"),
            ("Liveness", 81, Ok(&partly), "with a startupProbe"),
            ("Liveness", 80, Ok(&partly), "correct the probe's port"),
            ("Liveness", 81, Err("a kubelet"), "with a startupProbe"),
            ("Liveness", 80, Err("a kubelet"), "correct the probe's port"),
        ] {
            let probe = format!("{}Probe", kind.to_lowercase());
            let container = json!({"name": "c", "ports": [{"containerPort": declared}], probe: {"tcpSocket": {"port": 81}}});
            let failure = format!("{kind} probe failed: Connection refused");
            let fix = explain(Some(&from_value(container).unwrap()), &failure, facts, true).fix.unwrap();
            assert!(fix.contains(expected), "{kind}, {declared}, {facts:?}: {fix}");
        }
    }

    #[test]
    fn a_probe_is_to_be_changed_only_if_the_node_has_seen_why() {
        let facts = json!({"listenersWhenStopped": ["0.0.0.0:80", "127.0.0.1:90"],
            "containers": {"c": {"missingProbePrograms": ["curl"]}}});
        let facts: PodFacts = from_value(facts).unwrap();
        for (probe, failure, expected) in [
            (
                json!({"httpGet": {"port": 80, "scheme": "HTTPS"}}),
                "InvalidContentType",
                "set the probe's scheme",
            ),
            (json!({"httpGet": {"port": 80}}), "statuscode: 404", ""),
            (json!({"httpGet": {"port": 80}}), "timed out", ""),
            (json!({"tcpSocket": {"port": 81}}), "Connection refused", "correct the probe's port"),
            (json!({"tcpSocket": {"port": 81, "host": "nas"}}), "Connection refused", ""),
            (json!({"tcpSocket": {"port": "admin"}}), "Connection refused", "make the program listen on all"),
            (json!({"exec": {"command": ["curl"]}}), "", "correct the probe's command"),
            (json!({"exec": {"command": ["cat"]}}), "cat: /ready: not found", ""),
        ] {
            let container = json!({"name": "c", "ports": [{"name": "admin", "containerPort": 90}], "livenessProbe": probe});
            let failure = format!("Liveness probe failed: {failure}");
            let fix = explain(Some(&from_value(container).unwrap()), &failure, Ok(&facts), true)
                .fix
                .unwrap_or_default();
            assert!(fix.starts_with(expected) && fix.is_empty() == expected.is_empty(), "{failure}: {fix}");
        }
    }
}
