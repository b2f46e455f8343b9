//! The name servers of the host's `resolv.conf`. They are asked from the host's network namespace, so one on loopback
//! works. None is ever made up.
//!
//! The stub of systemd-resolved gives way to the servers behind it. It also answers from the host's `/etc/hosts` and for
//! the host's own name, with addresses such as 127.0.1.1 that mean something else in a pod.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use resolv_conf::{Config, ScopedIp};
use tokio::time::Instant;

use crate::name;
use crate::settings::{MAX_SERVERS, Servers};
use crate::sockets::PORT;

/// The file is read again when it is needed after this long. Watching it would miss a symbolic link's new target.
const MAX_AGE: Duration = Duration::from_secs(1);
/// The addresses of systemd-resolved's stub, and the file in which it lists the network's servers.
const STUBS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 53), Ipv4Addr::new(127, 0, 0, 54)];
const BEHIND_STUB: &str = "/run/systemd/resolve/resolv.conf";

#[derive(Debug)]
pub(super) struct HostResolvers {
    path: PathBuf,
    behind_stub: PathBuf,
    servers: Servers,
    /// The search domains when the file was last read.
    pub(super) search: Arc<[String]>,
    read_at: Option<Instant>,
    unreadable: bool,
}

impl HostResolvers {
    pub(super) fn new(path: PathBuf) -> Self {
        Self {
            path,
            behind_stub: BEHIND_STUB.into(),
            servers: Servers::default(),
            search: Arc::default(),
            read_at: None,
            unreadable: false,
        }
    }

    /// The servers, without the cluster's DNS at `own`.
    pub(super) fn servers(&mut self, own: &[IpAddr], now: Instant) -> Servers {
        if self.read_at.is_none_or(|read_at| now.duration_since(read_at) >= MAX_AGE) {
            self.read_at = Some(now);
            let config = read(&self.path);
            if let Ok(config) = &config {
                self.search = search_list(config).collect();
            }
            self.update(config.map(|config| self.without_stub(config, own)));
        }
        self.servers.clone()
    }

    /// The stub stays if no server is known behind it, because it may have fallback servers of its own.
    fn without_stub(&self, config: Config, own: &[IpAddr]) -> Servers {
        let is_stub = |server: &SocketAddr| STUBS.map(IpAddr::V4).contains(&server.ip());
        let mut servers = name_servers(config, own);
        if let Some(first) = servers.iter().position(is_stub)
            && let Ok(behind) = read(&self.behind_stub).map(|config| name_servers(config, own))
            && !behind.is_empty()
        {
            servers.retain(|server| !is_stub(server));
            servers.splice(first..first, behind);
        }
        servers.into_iter().take(MAX_SERVERS).collect()
    }

    fn update(&mut self, read: io::Result<Servers>) {
        let path = self.path.display();
        let was_unreadable = std::mem::replace(&mut self.unreadable, read.is_err());
        match read {
            Ok(servers) if servers != self.servers => {
                tracing::info!(%path, ?servers, "forwarding DNS queries to the host's resolvers");
                self.servers = servers;
            }
            // Some programs remove the file before they write it, so the last servers stay.
            Err(error) if !was_unreadable => {
                tracing::warn!(%path, %error, "failed to read the host's resolvers, keeping the last ones")
            }
            Ok(_) | Err(_) => {}
        }
    }
}

/// The search domains of a `resolv.conf`; none if it cannot be read.
pub fn search_domains(resolv_conf: &Path) -> Vec<String> {
    read(resolv_conf).iter().flat_map(search_list).collect()
}

/// Like the C library, it skips the lines that make no sense.
fn read(path: &Path) -> io::Result<Config> {
    Ok(Config::parse_with_errors(&std::fs::read(path)?).0)
}

fn search_list(config: &Config) -> impl Iterator<Item = String> {
    config.get_last_search_or_domain().filter_map(|domain| name::normalize(domain))
}

fn name_servers(config: Config, own: &[IpAddr]) -> Vec<SocketAddr> {
    let servers = config.nameservers.into_iter().filter_map(|server| match server {
        ScopedIp::V6(address, Some(scope)) => {
            let index = scope.parse().or_else(|_| nix::net::if_::if_nametoindex(scope.as_str())).ok()?;
            Some(SocketAddrV6::new(address, PORT, 0, index).into())
        }
        ScopedIp::V4(_) | ScopedIp::V6(_, None) => Some(SocketAddr::new(server.into(), PORT)),
    });
    servers.filter(|server: &SocketAddr| !own.contains(&server.ip())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_followed_and_no_server_is_made_up() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("resolv.conf");
        let (mut host, mut now) = (HostResolvers::new(path.clone()), Instant::now());
        host.behind_stub = directory.path().join("upstream.conf");
        let mut servers = || {
            now += MAX_AGE;
            format!("{:?}", host.servers(&[[10, 43, 0, 10].into()], now))
        };
        assert_eq!(servers(), "[]");
        let text = "nonsense\nnameserver 10.43.0.10\nnameserver 127.0.0.53 # stub\nnameserver x\nnameserver fe80::1%lo\n";
        std::fs::write(&path, text).unwrap();
        assert_eq!(servers(), "[127.0.0.53:53, [fe80::1%1]:53]");
        std::fs::remove_file(&path).unwrap();
        assert_eq!(servers(), "[127.0.0.53:53, [fe80::1%1]:53]");

        let behind_stub = |text: &str| std::fs::write(directory.path().join("upstream.conf"), text).unwrap();
        std::fs::write(&path, text).unwrap();
        behind_stub("nameserver 192.0.2.1\nnameserver 10.43.0.10\nnameserver 192.0.2.2\n");
        assert_eq!(servers(), "[192.0.2.1:53, 192.0.2.2:53, [fe80::1%1]:53]");
        std::fs::write(&path, "nameserver 127.0.0.1\n").unwrap();
        assert_eq!(servers(), "[127.0.0.1:53]", "a resolver such as Pi-hole is no stub");
        std::fs::write(&path, "nameserver 127.0.0.54\n").unwrap();
        assert_eq!(servers(), "[192.0.2.1:53, 192.0.2.2:53]");
        behind_stub("# No DNS servers known.\n");
        assert_eq!(servers(), "[127.0.0.54:53]");
        std::fs::write(&path, "search lan\n").unwrap();
        assert_eq!(servers(), "[]");
    }
}
