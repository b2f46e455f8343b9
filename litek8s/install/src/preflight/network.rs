//! Checks the machine's address, its ports, its firewall, and the way to the server that it joins.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use litek8s_daemon::servers::ServerUrl;

use super::{Check, Finding};
use crate::machine::Machine;
use crate::next_steps::default_source;
use crate::plan::Plan;
use crate::service::Service;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn check(machine: &Machine, plan: &Plan) -> Vec<Finding> {
    let service = &plan.service;
    let mut findings = ports(service, plan.earlier.as_ref());
    findings.extend(address(service, default_source()));
    // An installed node may have rules that are not recognized here, and must stay upgradable.
    let is_failure = plan.earlier.is_none();
    findings.extend(firewall(machine, service).map(|finding| Finding { is_failure, ..finding }));
    if let Some(url) = service.join.as_ref().filter(|_| !service.is_member(machine)) {
        findings.extend(server(url));
    }
    findings
}

fn address(service: &Service, default_source: Option<IpAddr>) -> Option<Finding> {
    (service.state_dir.is_some() && !service.has_node_ip && default_source.is_none()).then(|| {
        Check::Address
            .fails("the machine has no default route to take its address from", "give --node-ip ADDRESS")
    })
}

/// The ports of the `earlier` installation are its own.
fn ports(service: &Service, earlier: Option<&Service>) -> Vec<Finding> {
    let own = earlier.map(Service::ports).unwrap_or_default();
    let mut findings = Vec::new();
    for (protocol, address) in service.ports() {
        let port = address.port();
        let bound = match protocol {
            "tcp" => TcpListener::bind(address).map(drop),
            _ => UdpSocket::bind(address).map(drop),
        };
        let Err(error) = bound else { continue };
        if error.kind() != ErrorKind::AddrInUse {
            let problem = format!("failed to listen on {address}: {error}");
            findings.push(Check::Ports.fails(problem, "give an address of this machine, or 0.0.0.0"));
        } else if !own.iter().any(|(known, address)| *known == protocol && address.port() == port) {
            let (owner, flag) = match protocol {
                "udp" => (format!("`ss -ulnp sport = :{port}` or `wg`"), "--wireguard-port"),
                _ if service.raft == Some(address) => (format!("`ss -tlnp sport = :{port}`"), "--raft-port"),
                _ => (format!("`ss -tlnp sport = :{port}`"), "--listen"),
            };
            let cure = format!("stop what {owner} shows, or choose another port with {flag}");
            findings.push(Check::Ports.fails(format!("{port}/{protocol} is in use"), cure));
        }
    }
    findings
}

/// A firewall whose rules name our interfaces has been prepared. Its rules are never changed here.
fn firewall(machine: &Machine, service: &Service) -> Option<Finding> {
    let public = service.ports().into_iter().filter(|(_, address)| !address.ip().is_loopback());
    let ports: Vec<String> =
        public.map(|(protocol, address)| format!("{}/{protocol}", address.port())).collect();
    let has_ufw =
        machine.read("/etc/ufw/ufw.conf").is_some_and(|text| text.lines().any(|line| line == "ENABLED=yes"));
    let (name, is_prepared, interfaces, allow) = if has_ufw {
        let rules = machine.read("/etc/ufw/user.rules").unwrap_or_default();
        let interfaces =
            "ufw allow in on litek8s+; ufw route allow in on litek8s+; ufw route allow out on litek8s+";
        let allow = ports.iter().fold(String::new(), |all, port| all + "ufw allow " + port + "; ");
        ("ufw", rules.contains("litek8s"), interfaces, allow)
    } else if machine.run("firewall-cmd", &["--state"]).is_ok() {
        let zone = machine.run("firewall-cmd", &["--get-zone-of-interface=litek8s0"]);
        let interfaces = "firewall-cmd --permanent --zone=trusted --add-interface=litek8s{0,-wg,-dns}; firewall-cmd --reload";
        let allow = ports
            .iter()
            .fold(String::new(), |all, port| all + "firewall-cmd --permanent --add-port=" + port + "; ");
        ("firewalld", zone.is_ok(), interfaces, allow)
    } else {
        // Asking the legacy iptables for a table that is not loaded would load it.
        let has_tables =
            machine.exists("/sys/module/nf_tables") || machine.exists("/sys/module/iptable_filter");
        let rules = has_tables.then(|| machine.run("iptables", &["-S"]).ok()).flatten()?;
        let interfaces =
            "iptables -I FORWARD -i litek8s+ -j ACCEPT; iptables -I FORWARD -o litek8s+ -j ACCEPT";
        (
            "iptables",
            !rules.contains("-P FORWARD DROP") || rules.contains("litek8s"),
            interfaces,
            String::new(),
        )
    };
    (service.state_dir.is_some() && !is_prepared).then(|| {
        Check::Firewall
            .fails(format!("{name} would drop the packets of pods"), format!("run: {allow}{interfaces}"))
    })
}

fn server(url: &ServerUrl) -> Option<Finding> {
    let connect = || -> io::Result<()> {
        let addresses: Vec<SocketAddr> = (url.host(), url.port()).to_socket_addrs()?.collect();
        let mut result = Err(io::Error::other("the name has no address"));
        for address in &addresses {
            result = result.or_else(|_| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).map(drop));
        }
        result
    };
    let error = connect().err()?;
    Some(Check::Server.fails(
        format!("failed to connect to {url}: {error}"),
        format!("check the address, that the server runs, and that its firewall allows {}/tcp", url.port()),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Role;
    use crate::testing::{Fixture, service};

    #[test]
    fn a_port_in_use_fails_unless_the_installed_service_has_it() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        let wanted = service(Role::Server, &format!("--listen {address}"));
        let [finding] = &ports(&wanted, None)[..] else { panic!() };
        assert_eq!(finding.problem, format!("{}/tcp is in use", address.port()));
        assert!(finding.cure.ends_with("with --listen"), "{finding}");
        assert!(ports(&wanted, Some(&wanted)).is_empty());
        assert!(server(&format!("https://{address}").parse().unwrap()).is_none());
    }

    #[test]
    fn a_node_without_a_default_route_needs_its_address() {
        assert!(address(&service(Role::Server, "--node-dir /a"), None).is_some());
        assert!(address(&service(Role::Server, "--node-dir /a --node-ip 192.0.2.1"), None).is_none());
        assert!(address(&service(Role::Server, ""), None).is_none());
    }

    #[test]
    fn a_firewall_fails_until_it_knows_our_interfaces() {
        let fixture = Fixture::new();
        let node = service(Role::Server, "--node-dir /a --listen 0.0.0.0:6443 --cluster-init");
        let cure = || firewall(&fixture.machine, &node).map(|finding| finding.cure).unwrap_or_default();
        fixture.write("/sys/module/nf_tables/refcnt", "1");
        fixture.answer("iptables -S", "-P FORWARD ACCEPT");
        assert_eq!(cure(), "");
        fixture.answer("iptables -S", "-P FORWARD DROP");
        assert!(cure().starts_with("run: iptables -I FORWARD -i litek8s+"));
        fixture.answer("firewall-cmd --state", "running");
        assert!(cure().contains("--add-port=51820/udp; firewall-cmd --permanent --zone=trusted"));
        fixture.write("/etc/ufw/ufw.conf", "ENABLED=yes\n");
        assert!(
            cure().starts_with(
                "run: ufw allow 6443/tcp; ufw allow 6444/tcp; ufw allow 51820/udp; ufw allow in"
            )
        );
        fixture.write("/etc/ufw/user.rules", "-A ufw-user-forward -i litek8s+ -j ACCEPT\n");
        assert_eq!(cure(), "");
    }
}
