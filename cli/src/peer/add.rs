//! `litek8s peer add`. It prints a configuration that the relay has confirmed, or leaves no object behind.

use std::io::{IsTerminal, Write};
use std::net::IpAddr;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail};
use ipnet::IpNet;
use kube::api::{DeleteParams, PostParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use litek8s_crds::{Endpoint, MeshPeer, MeshPeerSpec};
use litek8s_daemon::{errln, gitignore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::peer::configuration::{self, Configuration};
use crate::peer::key::KeyPair;
use crate::peer::{policies, services, vips};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a relay may take to get a port from its router, which it asks only for its first peer outside the LAN.
const MAPPING_TIMEOUT: Duration = Duration::from_secs(12);
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// The name of the device and of its MeshPeer
    name: String,
    /// The device's public key, if it generated its own key pair. The printed configuration then
    /// has no private key
    #[arg(long, value_name = "KEY", conflicts_with = "qr")]
    public_key: Option<String>,
    /// The relay to connect to; by default one with a public address
    #[arg(long, value_name = "NODE", value_parser = litek8s_command::name_of("Node"))]
    relay: Option<String>,
    /// The endpoint at which the device reaches the relay; by default the address that the relay's
    /// Node publishes
    #[arg(long, value_name = "HOST:PORT")]
    endpoint: Option<Endpoint>,
    /// The device's address, in a part of the pod network that is not assigned to a Node; by
    /// default a free address
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Do not change the device's DNS settings. The device then cannot resolve cluster names
    #[arg(long)]
    no_dns: bool,
    /// Do not route the VIPs and their pools into the tunnel
    #[arg(long)]
    no_vips: bool,
    /// Print the QR code on standard error even if standard output is not a terminal
    #[arg(long)]
    qr: bool,
    /// The cluster's pod networks, if kube-controller-manager allocates the Nodes' pod CIDRs
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    cluster_cidr: Vec<IpNet>,
    /// The cluster's Service networks, if it has no ServiceCIDR objects
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    service_cidr: Vec<IpNet>,
    /// How long to wait for the relay
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    timeout: u16,
}

impl Add {
    /// `server` is the address at which the client reaches the API.
    pub(crate) async fn run(
        &self,
        client: &Client,
        server: Option<IpAddr>,
        shutdown: &CancellationToken,
    ) -> anyhow::Result<()> {
        let api = Api::<MeshPeer>::all(client.clone());
        let (public_key, pair) = match &self.public_key {
            Some(key) => (key.trim().to_owned(), None),
            None => KeyPair::generate().map(|pair| (pair.public().to_string(), Some(pair)))?,
        };
        if pair.is_some() {
            gitignore::add_stdout()?;
        }
        let created =
            shutdown.run_until_cancelled(self.create(&api, public_key)).await.context("interrupted")??;
        let printed = shutdown.run_until_cancelled(self.print(client, server, &api, pair)).await;
        let Err(error) = printed.context("interrupted").flatten() else { return Ok(()) };
        let own = DeleteParams::default()
            .preconditions(Preconditions { uid: created.uid(), resource_version: None });
        let name = &self.name;
        Err(match tokio::time::timeout(DELETE_TIMEOUT, api.delete(name, &own)).await {
            Ok(Ok(_)) => error.context(format!("{name} was not added")),
            Ok(Err(_)) | Err(_) => {
                error.context(format!("{name} is unusable, run `litek8s peer remove {name}`"))
            }
        })
    }

    async fn create(&self, api: &Api<MeshPeer>, public_key: String) -> anyhow::Result<MeshPeer> {
        let (name, mut spec) = (&self.name, MeshPeerSpec::default());
        spec.public_key = public_key;
        spec.relay.clone_from(&self.relay);
        spec.address = self.address.as_ref().map(ToString::to_string);
        spec.cluster_cidrs = self.cluster_cidr.iter().map(ToString::to_string).collect();
        match api.create(&PostParams::default(), &MeshPeer::new(name, spec)).await {
            Err(kube::Error::Api(status)) if status.code == 409 => {
                bail!(
                    "MeshPeer {name} already exists: to create a new configuration, first run \
                     `litek8s peer remove {name}`"
                )
            }
            Err(kube::Error::Api(status)) if status.code == 404 => {
                bail!("the cluster does not have the MeshPeer resource: upgrade its servers, or the chart")
            }
            created => created.with_context(|| format!("failed to create MeshPeer {name}")),
        }
    }

    async fn print(
        &self,
        client: &Client,
        server: Option<IpAddr>,
        api: &Api<MeshPeer>,
        pair: Option<KeyPair>,
    ) -> anyhow::Result<()> {
        let services = if self.service_cidr.is_empty() {
            services::networks(client).await?
        } else {
            self.service_cidr.clone()
        };
        let dns = if self.no_dns { Vec::new() } else { services::dns(client).await? };
        let mut peer = self.await_ready(api).await?;
        let deadline = Instant::now() + MAPPING_TIMEOUT;
        while self.endpoint.is_none() && has_private_endpoint(&peer) && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            peer = self.await_ready(api).await?;
        }
        policies::report(client, &peer).await;
        let mut configuration = Configuration::of(&peer, pair, services, dns)?;
        if let Some(endpoint) = &self.endpoint {
            configuration.endpoint = endpoint.clone();
        }
        if !self.no_vips {
            let relay =
                if let Endpoint::Address(at) = &configuration.endpoint { Some(at.ip()) } else { None };
            match vips::networks(client, server.into_iter().chain(relay).collect()).await {
                Ok(networks) => configuration.allow(networks),
                Err(error) => {
                    errln!("the device cannot reach VIPs unless you add them to AllowedIPs: {error:#}")
                }
            }
        }
        let (text, mut stdout) = (configuration.to_string(), std::io::stdout());
        stdout
            .write_all(text.as_bytes())
            .and_then(|()| stdout.flush())
            .context("failed to print the configuration")?;
        // The code is the private key too, and must not reach the log of a script unasked.
        if self.qr || self.public_key.is_none() && stdout.is_terminal() && std::io::stderr().is_terminal() {
            write!(std::io::stderr(), "\n{}", configuration::qr_code(&text)?)?;
        }
        let (name, endpoint) = (&self.name, &configuration.endpoint);
        errln!("added {name}; firewalls and routers must allow UDP traffic to {endpoint}");
        if self.endpoint.is_none() && is_private(endpoint) {
            errln!(
                "warning: {endpoint} is a private address, so the device can connect only from the relay's LAN. To \
                 connect from elsewhere, forward that UDP port on your router, remove the peer, and add it again with \
                 --endpoint PUBLIC_ADDRESS:PORT"
            );
        }
        Ok(())
    }

    async fn await_ready(&self, api: &Api<MeshPeer>) -> anyhow::Result<MeshPeer> {
        let deadline = Instant::now() + Duration::from_secs(self.timeout.into());
        loop {
            let peer = api.get(&self.name).await.context("failed to read the MeshPeer")?;
            let is_late = Instant::now() >= deadline;
            match peer.condition(MeshPeer::READY) {
                Some(ready) if ready.status == "True" => return Ok(peer),
                Some(ready) if is_late || ready.reason != MeshPeer::PENDING => {
                    bail!("{}: {}", ready.reason, ready.message)
                }
                None if is_late => {
                    bail!("no mesh controller has responded; if you use the Helm chart, set mesh.enabled")
                }
                Some(_) | None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}

fn has_private_endpoint(peer: &MeshPeer) -> bool {
    let endpoint = peer.status.as_ref().and_then(|status| status.endpoint.parse().ok());
    endpoint.is_some_and(|endpoint| is_private(&endpoint))
}

/// Whether an endpoint is valid only in its own network (RFC 1918 and RFC 4193).
fn is_private(endpoint: &Endpoint) -> bool {
    match endpoint {
        Endpoint::Address(SocketAddr::V4(at)) => at.ip().is_private(),
        Endpoint::Address(SocketAddr::V6(at)) => at.ip().is_unique_local(),
        Endpoint::Name(..) => false,
    }
}
