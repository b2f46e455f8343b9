//! Checks the machine's address, its ports, and the way to the server that it joins.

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
    let mut findings = ports(service, plan.earlier.iter().chain(&plan.change.retired));
    findings.extend(address(service, default_source()));
    if let Some(url) = service.join.as_ref().filter(|_| plan.change.is_fresh || !service.is_member(machine)) {
        findings.extend(server(url));
    }
    findings
}

fn address(service: &Service, default_source: Option<IpAddr>) -> Option<Finding> {
    (service.state_dir.is_some() && !service.has_node_ip && default_source.is_none()).then(|| {
        Check::Address.fails(
            "the machine has no default route, so its address cannot be detected",
            "pass --node-ip ADDRESS",
        )
    })
}

/// The ports of the `earlier` services, which it replaces, are its own.
fn ports<'a>(service: &Service, earlier: impl IntoIterator<Item = &'a Service>) -> Vec<Finding> {
    let own: Vec<_> = earlier.into_iter().flat_map(Service::ports).collect();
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
            findings.push(Check::Ports.fails(problem, "use an address of this machine, or 0.0.0.0"));
        } else if !own.iter().any(|(known, address)| *known == protocol && address.port() == port) {
            let (owner, flag) = match protocol {
                "udp" => (format!("`ss -ulnp sport = :{port}` or `wg`"), "--wireguard-port"),
                _ if service.raft == Some(address) => (format!("`ss -tlnp sport = :{port}`"), "--raft-port"),
                _ => (format!("`ss -tlnp sport = :{port}`"), "--listen"),
            };
            let cure = format!(
                "stop the program that uses the port (find it with {owner}), or choose another port with \
             {flag}"
            );
            findings.push(Check::Ports.fails(format!("{port}/{protocol} is in use"), cure));
        }
    }
    findings
}

fn server(url: &ServerUrl) -> Option<Finding> {
    let connect = || -> io::Result<()> {
        let addresses: Vec<SocketAddr> = (url.host(), url.port()).to_socket_addrs()?.collect();
        let mut result = Err(io::Error::other("the hostname does not resolve to an address"));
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
    use crate::testing::service;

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
}
