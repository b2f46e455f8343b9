//! Says what the host's firewall would drop although the agent runs, and what opens it for good. These are warnings,
//! because rules of the administrator's may have done that already.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::ensure;
use litek8s_firewall::{FIXED_PORTS, Host, Port, Survey, manual_fix};

use super::{Check, Finding};
use crate::machine::Machine;
use crate::service::Service;

const KUBELET_PORT: &str = "10250/tcp";

impl Host for Machine {
    fn output(&self, program: &str, arguments: &[&str], input: &str) -> anyhow::Result<String> {
        ensure!(input.is_empty(), "the installer writes no rules");
        self.run(program, arguments)
    }

    fn file(&self, path: &str) -> PathBuf {
        self.path(path)
    }
}

pub(super) fn check(machine: &Machine, service: &Service) -> Vec<Finding> {
    let (survey, mut findings) = (Survey::of(machine), Vec::new());
    let mut warn = |problem: String, fix: String| findings.push(Check::Firewall.warns(problem, fix));
    let (dropping, role) = (survey.dropping().join(", "), service.role.name());
    if service.manages_firewall == Some(true) {
        if let Err(error) = survey.check_tables() {
            warn(
                format!("the agent cannot add firewall rules for pod traffic: {error}"),
                manual_fix(&cluster_ports(service)),
            );
        }
    } else if service.state_dir.is_some() && !dropping.is_empty() {
        warn(
            format!(
                "{dropping} may drop pod traffic, and rules that were added by hand are lost at a reboot"
            ),
            format!(
                "let the agent manage its own firewall rules: `litek8s install {role} --manage-firewall=true`"
            ),
        );
    }

    let public = service.ports().into_iter().filter(|(_, address)| !address.ip().is_loopback());
    let mut ports = service.open_ports.clone();
    for port in
        public.filter_map(|(protocol, address)| format!("{}/{protocol}", address.port()).parse::<Port>().ok())
    {
        if !ports.contains(&port) {
            ports.push(port);
        }
    }
    if let Err(error) = survey.check_firewalld(&ports) {
        warn(
            "firewalld may block connections from other machines".to_owned(),
            error.root_cause().to_string(),
        );
    }
    let ports: Vec<String> = ports.iter().map(Port::to_string).collect();
    let closed = ports[service.open_ports.len()..].join(", ");
    if survey.closes_ports() && !closed.is_empty() {
        let mut fix =
            "if other machines need them, allow them with `ufw allow PORT`, or in /etc/iptables/rules.v4 or \
                       /etc/nftables.conf"
                .to_owned();
        if service.manages_firewall == Some(true) {
            fix = format!(
                "{fix}; or open them to all sources: `litek8s install {role} --open-port {}`",
                ports.join(",")
            );
        }
        warn(format!("unless one of your own rules allows them, these ports stay closed: {closed}"), fix);
    }
    findings
}

/// The ports of the machine that pods and other nodes need.
fn cluster_ports(service: &Service) -> BTreeSet<Port> {
    let tcp =
        service.ports().into_iter().filter(|(protocol, at)| *protocol == "tcp" && !at.ip().is_loopback());
    let given = tcp.map(|(_, address)| format!("{}/tcp", address.port()));
    let defaults = FIXED_PORTS.into_iter().chain([KUBELET_PORT]).map(str::to_owned);
    given.chain(defaults).filter_map(|port| port.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Role;
    use crate::testing::{Fixture, service};

    #[test]
    fn what_the_agent_does_not_open_gets_a_lasting_fix() {
        let fixture = Fixture::new();
        let found = |flags: &str| {
            let node = service(Role::Server, &format!("--node-dir /a --listen 0.0.0.0:6443 {flags}"));
            check(&fixture.machine, &node).iter().map(Finding::to_string).collect::<String>()
        };
        let (managed, open) =
            ("--manage-firewall true", "--manage-firewall true --open-port 6443/tcp,51820/udp");
        assert_eq!(found(""), "");
        fixture.answer("iptables-nft-save", ":FORWARD DROP [0:0]");
        assert!(found("").ends_with("`litek8s install server --manage-firewall=true`"));
        assert_eq!(found(managed), "");
        fixture.answer("iptables-nft-save", ":INPUT ACCEPT [0:0]\n-A INPUT -j REJECT");
        assert!(
            found(&format!("{managed} --open-port 22/tcp"))
                .ends_with("--open-port 22/tcp,6443/tcp,51820/udp`")
        );
        assert_eq!(found(open), "");

        fixture.write("/etc/firewalld/firewalld.conf", "");
        fixture.answer("firewall-cmd --state", "running");
        fixture.answer("firewall-cmd --query-port=51820/udp", "yes");
        assert!(found(open).ends_with("firewall-cmd --permanent --add-port=6443/tcp`"));
        // It is listed, and `nft --check` fails.
        let owned = r#"{"nftables": [{"chain": {"family": "inet", "table": "owned", "name": "c", "type": "filter",
            "hook": "forward", "policy": "drop"}}]}"#;
        fixture.answer("nft --json", owned);
        assert!(
            found(open).contains("for pod traffic: table inet owned")
                && found(open).contains("tcp dport { 6443,6444,10250,10253 } accept")
        );
    }
}
