//! Puts the parts together, and runs them.

use std::collections::BTreeMap;
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use futures::future::BoxFuture;
use litek8s_client::Client;
use litek8s_kernel::{DnsLink, Netns};
use litek8s_protocol::reachability::Reachability;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::clients::Clients;
use crate::datagrams::Datagrams;
use crate::forward::Forwarder;
use crate::link::{self, Role};
use crate::metrics::Metrics;
use crate::observed::OwnPods;
use crate::resolver::Resolver;
use crate::sockets::Sockets;
use crate::view::View;
use crate::zone::Zone;
use crate::{AnswerObserver, DnsOptions, checkpoint, follow, queues, server};

/// What a node's DNS is built from.
pub struct Config {
    /// The flags.
    pub options: DnsOptions,
    /// The agent's state directory.
    pub state_dir: PathBuf,
    /// The agent's client.
    pub client: Client,
    /// The agent's metrics.
    pub metrics: litek8s_daemon::metrics::Metrics,
    /// The [`Dns::descriptors`] of the previous agent, if another process has kept them open.
    pub inherited: Vec<OwnedFd>,
}

/// Cluster DNS on this node.
pub struct Dns {
    config: Config,
    /// `None` if it is switched off.
    sockets: Option<anyhow::Result<Sockets>>,
    name_servers: watch::Sender<Option<Vec<IpAddr>>>,
    view: watch::Sender<View>,
    reachability: watch::Receiver<Reachability>,
    own_pods: watch::Receiver<Option<OwnPods>>,
    clients: watch::Receiver<Clients>,
    observer: Option<Arc<dyn AnswerObserver>>,
}

impl Dns {
    /// Opens the sockets. Nothing reaches them before [`Dns::run`].
    pub fn new(mut config: Config) -> Self {
        let inherited = std::mem::take(&mut config.inherited);
        let sockets = config.options.dns.then(|| Sockets::open(inherited));
        Self {
            config,
            sockets,
            name_servers: watch::Sender::default(),
            view: watch::Sender::default(),
            reachability: watch::Sender::default().subscribe(),
            own_pods: watch::Sender::default().subscribe(),
            clients: watch::Sender::default().subscribe(),
            observer: None,
        }
    }

    /// Leaves endpoints on unreachable nodes out of the names of headless Services, unless no other is left.
    #[must_use]
    pub fn reachability(self, reachability: watch::Receiver<Reachability>) -> Self {
        Self { reachability, ..self }
    }

    /// Compares saved endpoints with this node's pods: the UID of the pod that is attached with each address, or an
    /// empty one.
    #[must_use]
    pub fn own_pods(self, own_pods: watch::Receiver<Option<BTreeMap<IpAddr, String>>>) -> Self {
        Self { own_pods, ..self }
    }

    /// Forwards the queries of gateways' clients through their gateway only.
    #[must_use]
    pub fn clients(self, clients: watch::Receiver<Clients>) -> Self {
        Self { clients, ..self }
    }

    /// Shows the addresses in each answer to `observer` before the answer is sent.
    #[must_use]
    pub fn observer(self, observer: Arc<dyn AnswerObserver>) -> Self {
        Self { observer: Some(observer), ..self }
    }

    /// What to keep open so that queries wait while no agent runs.
    ///
    /// # Errors
    /// When the process has no free file descriptor.
    pub fn descriptors(&self) -> std::io::Result<Vec<OwnedFd>> {
        match &self.sockets {
            Some(Ok(sockets)) => sockets.descriptors(),
            Some(Err(_)) | None => Ok(Vec::new()),
        }
    }

    /// The name servers of pods, the primary family first. `None` until they are known, and empty if the cluster has no
    /// DNS for this node.
    pub fn name_servers(&self) -> watch::Receiver<Option<Vec<IpAddr>>> {
        self.name_servers.subscribe()
    }

    /// Tells at any time whether this node is meant to resolve all names outside the cluster. It is, unless
    /// `--resolv-conf` is `/dev/null` and the zone `.` has no forwarder: a file without servers is a mistake.
    pub fn forwards(&self) -> Box<dyn Fn() -> bool + Send + Sync> {
        let has_file = self.config.options.resolv_conf != Path::new("/dev/null");
        let view = self.view.subscribe();
        Box::new(move || {
            let view = view.borrow();
            has_file || view.settings.forwarders_of("", &view.custom).is_some()
        })
    }

    /// Answers until `shutdown`.
    ///
    /// # Errors
    /// When the cluster's domain is not valid, or the thread that answers has died. A node that cannot listen is no
    /// error: its Node says why.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(self.work(shutdown.child_token()))
    }

    async fn work(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        let _ends_the_thread = shutdown.clone().drop_guard();
        let Self {
            config: Config { options, state_dir, client, metrics, .. },
            sockets,
            name_servers,
            view,
            reachability,
            own_pods,
            clients,
            observer,
        } = self;
        let metrics = metrics.register(Metrics::new);
        let checkpoint = checkpoint::file(&state_dir);
        let mut saved = checkpoint::load(&checkpoint);
        if !options.dns {
            // The records are not followed, and would be outdated when they are used again.
            saved =
                View { kube_dns: saved.kube_dns, knows_kube_dns: saved.knows_kube_dns, ..View::default() };
        }
        client.node_name().clone_into(&mut saved.observations.node);
        view.send_replace(saved);
        let changes = view.subscribe();

        let (role, thread) = match sockets {
            None => (Role::Disabled, None),
            Some(Err(error)) => (Role::Broken(format!("{error:#}")), None),
            Some(Ok(Sockets { namespace, udp, tcp })) => {
                let domain = &options.cluster_domain;
                let zone =
                    Zone::new(domain).with_context(|| format!("{domain:?} is not a valid cluster domain"))?;
                let forwarder = Forwarder::new(options.resolv_conf.clone(), metrics.clone());
                let resolver = Resolver::new(zone, changes.clone(), forwarder, metrics.clone())
                    .clients(clients)
                    .observer(observer);
                let udp = with_queues(&namespace, udp);
                let link = DnsLink::open(&Netns::current()?, namespace)?;
                let (file, view) = (checkpoint.clone(), changes.clone());
                client.diagnostics().register(move || checkpoint::diagnose(&file, &view.borrow()));
                (Role::Answers(Box::new(link)), Some(spawn_server(udp, tcp, resolver, shutdown.clone())?))
            }
        };
        let follow = async {
            if options.dns {
                let records = follow::records(&client, &options.cluster_domain, &view, &metrics);
                tokio::join!(records, follow::observations(reachability, own_pods, &view));
            } else {
                follow::kube_dns(&client, &view).await;
            }
        };
        let link = link::keep(role, &client, changes.clone(), &name_servers);
        let others = async {
            let follow_and_link = shutdown.run_until_cancelled(async { tokio::join!(follow, link) });
            tokio::join!(follow_and_link, checkpoint.run(changes.clone(), |_| (), &shutdown));
            anyhow::Ok(())
        };
        let server = async {
            match thread {
                Some(ended) => ended.await.context("the DNS server thread has died")?,
                None => Ok(()),
            }
        };
        tokio::try_join!(server, others).map(drop)
    }
}

/// The socket `first`, and then those of the pods' [`queues`].
fn with_queues(namespace: &Netns, first: UdpSocket) -> Vec<UdpSocket> {
    let split = || anyhow::Ok(namespace.run(|| queues::split(&first))??);
    let others = split().unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to open a DNS socket for each pod, continuing with one for all");
        Vec::new()
    });
    [first].into_iter().chain(others).collect()
}

/// Answers on a thread of its own: a flood takes one processor at most and delays no other component, and no query waits
/// for those or wakes a second thread.
fn spawn_server(
    udp: Vec<UdpSocket>,
    tcp: TcpListener,
    resolver: Resolver,
    shutdown: CancellationToken,
) -> anyhow::Result<oneshot::Receiver<anyhow::Result<()>>> {
    let serve = move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let udp = udp.into_iter().map(Datagrams::new).collect::<Result<_, _>>()?;
            server::serve(udp, tcp.try_into()?, resolver, &shutdown).await;
            anyhow::Ok(())
        })
    };
    let (result, ended) = oneshot::channel();
    let thread = std::thread::Builder::new().name("dns".to_owned());
    thread.spawn(move || drop(result.send(serve()))).context("failed to start a thread")?;
    Ok(ended)
}

/// Removes the link, its routes and rules, and the saved records.
///
/// # Errors
/// When something could not be removed.
pub async fn cleanup(state_dir: &Path) -> anyhow::Result<()> {
    let link = DnsLink::remove(&Netns::current()?).await.context("failed to remove the DNS link");
    link.and(checkpoint::file(state_dir).remove().context("failed to remove the saved DNS records"))
}
