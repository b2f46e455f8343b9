//! The name servers of the host's `resolv.conf`. They are asked from the host's network namespace, so one on loopback
//! works. None is ever made up.

use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use resolv_conf::{Config, ScopedIp};
use tokio::time::Instant;

use crate::name;
use crate::settings::{MAX_SERVERS, Servers};
use crate::sockets::PORT;

/// The file is read again when it is needed after this long. Watching it would miss a symbolic link's new target.
const MAX_AGE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct HostResolvers {
    path: PathBuf,
    servers: Servers,
    /// The search domains when the file was last read.
    pub(super) search: Arc<[String]>,
    read_at: Option<Instant>,
    unreadable: bool,
}

impl HostResolvers {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, servers: Servers::default(), search: Arc::default(), read_at: None, unreadable: false }
    }

    /// The servers, without the cluster's DNS at `own`.
    pub(super) fn servers(&mut self, own: &[IpAddr], now: Instant) -> Servers {
        if self.read_at.is_none_or(|read_at| now.duration_since(read_at) >= MAX_AGE) {
            self.read_at = Some(now);
            // Like the C library, skip the lines that make no sense.
            let config = std::fs::read(&self.path).map(|text| Config::parse_with_errors(&text).0);
            if let Ok(config) = &config {
                self.search =
                    config.get_last_search_or_domain().filter_map(|domain| name::normalize(domain)).collect();
            }
            self.update(config.map(|config| name_servers(config, own)));
        }
        self.servers.clone()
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

fn name_servers(config: Config, own: &[IpAddr]) -> Servers {
    let servers = config.nameservers.into_iter().filter_map(|server| match server {
        ScopedIp::V6(address, Some(scope)) => {
            let index = scope.parse().or_else(|_| nix::net::if_::if_nametoindex(scope.as_str())).ok()?;
            Some(SocketAddrV6::new(address, PORT, 0, index).into())
        }
        ScopedIp::V4(_) | ScopedIp::V6(_, None) => Some(SocketAddr::new(server.into(), PORT)),
    });
    servers.filter(|server: &SocketAddr| !own.contains(&server.ip())).take(MAX_SERVERS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_followed_and_no_server_is_made_up() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("resolv.conf");
        let (mut host, mut now) = (HostResolvers::new(path.clone()), Instant::now());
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
        std::fs::write(&path, "search lan\n").unwrap();
        assert_eq!(servers(), "[]");
    }
}
