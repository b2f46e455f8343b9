//! The server's certificates and the administrator's kubeconfig: created at the first start and renewed while the
//! server runs.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use litek8s_cluster::tls::leaf;
use litek8s_daemon::files;
use litek8s_daemon::pki::{Identity, Leaf, Usage};
use litek8s_daemon::tls::ServingCertificate;
use tokio_util::sync::CancellationToken;

use super::credentials::KubeconfigAccess;
use crate::authority::Pki;
use crate::bootstrap::api_service_address;
use crate::options::Options;
use crate::request::MASTERS;
use crate::{full_disk, kubeconfig};

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// How often the certificates are checked for renewal, by the time of day, so that a corrected clock is noticed.
const RENEWAL_CHECK: Duration = Duration::from_secs(60);
/// How often the clock is read.
const CLOCK_CHECK: Duration = Duration::from_secs(1);
/// The DNS names of the API within a cluster.
const SERVICE_NAMES: [&str; 5] = [
    "localhost",
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
];

/// The CA, and the certificates that it signs for this server.
pub(super) struct Identities {
    pki: Arc<Pki>,
    directory: PathBuf,
    server: Leaf,
    peer: Leaf,
    kubeconfig: PathBuf,
    kubeconfig_server: String,
    pub(super) kubeconfig_access: KubeconfigAccess,
    loopback_url: String,
}

impl Identities {
    /// Opens the CA in the data directory, or creates it.
    pub(super) fn open(
        options: &Options,
        addresses: &[SocketAddr],
        advertised: IpAddr,
    ) -> anyhow::Result<Self> {
        let directory = options.data_dir.join("pki");
        files::private_directory(&directory)
            .with_context(|| format!("cannot make {}", directory.display()))?;
        let pki = Arc::new(Pki::open(&directory, SystemTime::now())?);
        let loopback_url = addresses.first().map(reachable).unwrap_or_default();
        Ok(Self {
            pki,
            directory,
            server: server_leaf(options, addresses, advertised),
            peer: leaf(&options.node_name()),
            kubeconfig: options.kubeconfig(),
            kubeconfig_server: options.kubeconfig_server.clone().unwrap_or_else(|| loopback_url.clone()),
            kubeconfig_access: KubeconfigAccess::default(),
            loopback_url,
        })
    }

    /// Makes the certificate for other servers name this member, so that its removal revokes it.
    pub(super) fn bind_to(&mut self, member: &litek8s_raft::ReplicaStatus) {
        self.peer = litek8s_cluster::subject::bind(self.peer.clone(), member.cluster, member.node);
    }

    pub(super) fn pki(&self) -> Arc<Pki> {
        self.pki.clone()
    }

    /// The directory of keys and certificates.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The URL by which this process reaches its own API.
    pub(super) fn loopback_url(&self) -> &str {
        &self.loopback_url
    }

    /// The serving certificate of the API, and whether it was just issued.
    pub(super) fn server(&self, now: SystemTime) -> anyhow::Result<(Identity, bool)> {
        let mut leaf = self.server.clone();
        leaf.addresses = unique(leaf.addresses.into_iter().chain(self.pki.further_addresses()).collect());
        Ok(full_disk::identity(self.pki.trust().authority(), &self.directory, "server", &leaf, now)?)
    }

    /// The certificate for connections to other servers, and whether it was just issued.
    pub(super) fn peer(&self, now: SystemTime) -> anyhow::Result<(Identity, bool)> {
        Ok(full_disk::identity(self.pki.trust().authority(), &self.directory, "peer", &self.peer, now)?)
    }

    /// Writes the administrator's kubeconfig, unless the present one is up to date.
    pub(super) fn write_kubeconfig(&self, now: SystemTime) -> anyhow::Result<()> {
        let leaf = Leaf {
            common_name: "system:admin".to_owned(),
            organizations: vec![MASTERS.to_owned()],
            hostnames: Vec::new(),
            addresses: Vec::new(),
            usage: Usage::Client,
            life: YEAR,
        };
        let (admin, _) =
            full_disk::identity(self.pki.trust().authority(), &self.directory, "admin", &leaf, now)?;
        let text = kubeconfig::render(&self.kubeconfig_server, &self.pki.trust().bundle, &admin);
        let path = &self.kubeconfig;
        match self.kubeconfig_access.write(path, &text) {
            Err(error) if full_disk::is_full(&error) => {
                tracing::warn!(path = %path.display(), %error, retry = true, "failed to write the kubeconfig, retrying");
                Ok(())
            }
            written => written.with_context(|| format!("cannot write {}", path.display())),
        }
    }

    /// Until `stop`, renews each certificate once two thirds of its lifetime have passed.
    pub(super) async fn renew(
        self: Arc<Self>,
        serving: Arc<ServingCertificate>,
        for_servers: Arc<ServingCertificate>,
        stop: CancellationToken,
    ) {
        let (mut changed, mut checked) = (self.pki.changed.listen(), None::<SystemTime>);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = changed.next() => checked = None,
                () = tokio::time::sleep(CLOCK_CHECK) => {}
            }
            let now = SystemTime::now();
            let is_recent =
                checked.is_some_and(|at| now.duration_since(at).is_ok_and(|age| age < RENEWAL_CHECK));
            if is_recent || self.pki.check_clock(now).is_err() {
                continue;
            }
            checked = Some(now);
            let renewed = self.server(now).and_then(|(server, new)| {
                if new {
                    serving.replace(&server)?;
                    tracing::info!("the server's certificate is renewed");
                }
                self.write_kubeconfig(now)?;
                // Last, because the other servers see by this one that a change is applied.
                let (peer, new) = self.peer(now)?;
                if new {
                    for_servers.replace(&peer)?;
                    tracing::info!("the server's certificate for the other servers is renewed");
                }
                Ok(())
            });
            if let Err(error) = renewed {
                tracing::warn!(
                    error = format!("{error:#}"),
                    retry = true,
                    "failed to renew this server's certificates, retrying"
                );
            }
        }
    }
}

fn server_leaf(options: &Options, addresses: &[SocketAddr], advertised: IpAddr) -> Leaf {
    let mut ips: Vec<IpAddr> = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into(), advertised];
    ips.extend(addresses.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified()));
    ips.extend(options.node_ip.iter().chain(&options.node_external_ip));
    ips.extend(options.service_cidr.iter().filter_map(api_service_address));
    // A cluster that an earlier release made has the Service `kubernetes` there.
    ips.extend(options.service_cidr.first().map(ipnet::IpNet::network).filter(IpAddr::is_ipv6));
    let mut hostnames: Vec<String> = SERVICE_NAMES.iter().map(|name| (*name).to_owned()).collect();
    hostnames.push(options.node_name());
    for san in &options.tls_san {
        match san.parse() {
            Ok(ip) => ips.push(ip),
            Err(_) => hostnames.push(san.clone()),
        }
    }
    Leaf {
        common_name: "litek8s-apiserver".to_owned(),
        organizations: Vec::new(),
        hostnames: unique(hostnames),
        addresses: unique(ips),
        usage: Usage::Server,
        life: YEAR,
    }
}

/// Removes duplicates and keeps the order of first occurrence.
fn unique<T: PartialEq>(items: Vec<T>) -> Vec<T> {
    items.into_iter().fold(Vec::new(), |mut kept, item| {
        if !kept.contains(&item) {
            kept.push(item);
        }
        kept
    })
}

/// The URL of a listening address, as this machine can reach it.
fn reachable(address: &SocketAddr) -> String {
    let ip = match address.ip() {
        IpAddr::V4(ip) => IpAddr::V4(if ip.is_unspecified() { Ipv4Addr::LOCALHOST } else { ip }),
        IpAddr::V6(ip) => IpAddr::V6(if ip.is_unspecified() { Ipv6Addr::LOCALHOST } else { ip }),
    };
    format!("https://{}", SocketAddr::new(ip, address.port()))
}

#[cfg(test)]
mod tests {
    use rustls::client::ResolvesClientCert;

    use super::*;

    #[derive(clap::Parser)]
    struct Flags {
        #[command(flatten)]
        options: Options,
    }

    #[test]
    fn an_ipv6_api_service_has_the_first_host_and_may_have_had_the_networks_address() {
        let flags = ["apiserver", "--data-dir=unused", "--service-cidr=fd00:43::/112,10.43.0.0/16"];
        let options = <Flags as clap::Parser>::parse_from(flags).options;
        let leaf = server_leaf(&options, &[], Ipv4Addr::LOCALHOST.into());
        let addresses: Vec<String> = leaf.addresses.iter().map(IpAddr::to_string).collect();
        assert_eq!(addresses, ["127.0.0.1", "::1", "fd00:43::1", "10.43.0.1", "fd00:43::"]);
    }

    #[tokio::test(start_paused = true)]
    async fn certificates_are_renewed_while_they_are_used() {
        let directory = tempfile::tempdir().unwrap();
        let flags = ["litek8s", "--node-name", "s1", "--data-dir", directory.path().to_str().unwrap()];
        let Flags { options } = clap::Parser::try_parse_from(flags).unwrap();
        let address: SocketAddr = "127.0.0.1:6443".parse().unwrap();
        let identities = Arc::new(Identities::open(&options, &[address], address.ip()).unwrap());
        let long_ago = SystemTime::now() - YEAR / 4 * 3;
        let (server, _) = identities.server(long_ago).unwrap();
        let (peer, _) = identities.peer(long_ago).unwrap();
        identities.write_kubeconfig(long_ago).unwrap();
        let kubeconfig = std::fs::read_to_string(options.kubeconfig()).unwrap();
        let used = [&server, &peer].map(|identity| Arc::new(ServingCertificate::new(identity).unwrap()));
        let shown = || {
            let keys = used.iter().map(|used| ResolvesClientCert::resolve(&**used, &[], &[]).unwrap());
            keys.map(|key| key.cert[0].to_vec()).collect::<Vec<_>>()
        };
        let before = shown();
        let stop = CancellationToken::new();
        let renewing = tokio::spawn(identities.renew(used[0].clone(), used[1].clone(), stop.clone()));
        tokio::time::sleep(RENEWAL_CHECK * 2).await;
        let after = shown();
        assert!(before[0] != after[0] && before[1] != after[1]);
        assert_ne!(std::fs::read_to_string(options.kubeconfig()).unwrap(), kubeconfig);
        tokio::time::sleep(RENEWAL_CHECK * 2).await;
        assert_eq!(shown(), after, "and not before it is due again");
        stop.cancel();
        renewing.await.unwrap();
    }
}
