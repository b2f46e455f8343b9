//! DNS for the clients of gateways where another program is the cluster's DNS server. That server would forward their
//! queries past the gateway, so it is asked only for names of the cluster.

use std::net::{IpAddr, SocketAddr};

use anyhow::Context;
use prometheus_client::registry::Registry;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clients::Clients;
use crate::datagrams::Datagrams;
use crate::forward::Forwarder;
use crate::metrics::Metrics;
use crate::options::DnsOptions;
use crate::resolver::Resolver;
use crate::server;
use crate::sockets::PORT;
use crate::view::View;
use crate::zone::Zone;

/// Answers until it is dropped.
#[derive(Debug)]
pub struct Relay {
    _stop: DropGuard,
}

impl Relay {
    /// Listens at `address`, by UDP and TCP. `cluster` is the address of the cluster's DNS Service.
    ///
    /// # Errors
    /// When the sockets cannot be bound.
    pub async fn open(
        address: SocketAddr,
        cluster: IpAddr,
        options: &DnsOptions,
        clients: watch::Receiver<Clients>,
    ) -> anyhow::Result<Self> {
        let bound = tokio::try_join!(UdpSocket::bind(address), TcpListener::bind(address));
        let (udp, tcp) = bound.with_context(|| format!("failed to listen for DNS at {address}"))?;
        let udp = Datagrams::new(udp.into_std()?)?;
        let zone = Zone::new(&options.cluster_domain).context("the cluster's domain is not valid")?;
        let metrics = Metrics::new(&mut Registry::default());
        let forwarder = Forwarder::new(options.resolv_conf.clone(), metrics.clone());
        let resolver = Resolver::new(zone, watch::channel(View::default()).1, forwarder, metrics)
            .clients(clients)
            .relay_to([SocketAddr::new(cluster, PORT)].into());
        let stop = CancellationToken::new();
        let relay = Self { _stop: stop.clone().drop_guard() };
        tokio::spawn(async move { server::serve(vec![udp], tcp, resolver, &stop).await });
        Ok(relay)
    }
}
