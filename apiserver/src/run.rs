//! Runs one API server, from its flags to its end: opens keys, store and listeners, starts the leader's tasks and the
//! background tasks, and stops everything in order.

mod api_vip;
mod builder;
mod credentials;
mod data_dir;
mod identities;
mod leader;
mod member;
mod notifier;
mod reclaim;
mod startup;
mod upgrade;
mod upkeep;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::Bytes;
use futures::future::BoxFuture;
use litek8s_cluster::introduction;
use litek8s_cluster::joining::{Application, Joining};
use litek8s_cluster::lease::is_essential;
use litek8s_cluster::live::Live;
use litek8s_cluster::metrics::observe_paths;
use litek8s_cluster::outward::{NETWORK, outward_address};
use litek8s_cluster::peers::Local;
use litek8s_cluster::shared::Shared;
use litek8s_cluster::snapshot;
use litek8s_cluster::storage::store_failure;
use litek8s_cluster::succession::former;
use litek8s_cluster::tls::PeerTls;
use litek8s_daemon::health::Unhealthy;
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::lock::DirectoryLock;
use litek8s_daemon::servers::ServersFile;
use litek8s_daemon::tls::ServingCertificate;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use builder::ServerBuilder;
pub use credentials::CredentialOptions;
pub use leader::{Access, OnLeader};

use crate::admission::Admission;
use crate::api::registry::Registry;
use crate::api::{Api, SystemClock};
use crate::audit::Audit;
use crate::authentication::InProcess;
use crate::authorization::Authorizer;
use crate::backends::Aggregation;
use crate::egress::Dialer;
use crate::egress::agents::Streams;
use crate::extensions;
use crate::filters::Stack;
use crate::flow_control::FlowControl;
use crate::health::Health;
use crate::join::{Join, SERVER_TOKEN_USER, open_token};
use crate::metrics::ApiMetrics;
use crate::node_stats::Summaries;
use crate::options::{ControllerOptions, HardeningOptions, OidcOptions, Options, settings};
use crate::response::Response;
use crate::server::{self, Drain, server_config};
use crate::servers::{self, Schedule};
use crate::service_account::{ISSUER, open_issuer};
use identities::Identities;
use member::Member;
use startup::Startup;
use upkeep::Upkeep;

/// A server whose listeners are open, but which does not answer yet.
pub struct Server {
    options: Options,
    stack: Arc<Stack>,
    listeners: Vec<TcpListener>,
    tls: Arc<rustls::ServerConfig>,
    identities: Identities,
    serving: Arc<ServingCertificate>,
    for_servers: Arc<ServingCertificate>,
    schedule: Option<Schedule>,
    member: Member,
    pending: servers::Pending,
    notifier: Option<OnLeader>,
    lock: DirectoryLock,
}

impl Server {
    /// A server with these flags, and defaults for all else.
    pub fn builder(options: Options) -> ServerBuilder {
        ServerBuilder::new(options)
    }

    /// [`ServerBuilder::open`] with the defaults.
    pub async fn open(options: Options) -> anyhow::Result<Self> {
        Self::builder(options).open().await
    }

    async fn recover(
        mut options: Options,
        mut controllers: ControllerOptions,
        oidc: OidcOptions,
        hardening: HardeningOptions,
        credentials: CredentialOptions,
        default_snapshots: bool,
        inherited: Vec<TcpListener>,
    ) -> anyhow::Result<Self> {
        check(&options)?;
        let hardening = hardening.given()?;
        let schedule = Schedule::of(&options, default_snapshots)?;
        let chosen_tokens = credentials.chosen_tokens(&options)?;
        litek8s_daemon::mounts::wait(&options.data_dir).await;
        litek8s_daemon::files::private_directory(&options.data_dir)
            .with_context(|| format!("cannot make {}", options.data_dir.display()))?;
        credentials::keep_out_of_git(&options);
        let lock = DirectoryLock::acquire(&options.data_dir).await?;
        snapshot::check_restored(&options.data_dir)?;
        crate::authority::wait_for_clock(&options.data_dir).await;
        let oidc = litek8s_oidc::Authenticator::start(&oidc, ISSUER)?;
        let mut startup = Startup::new(&options, &controllers, hardening);
        if !controllers.given.listen {
            startup.keep_listen(&mut options);
        }
        let mut listeners = listen(&options, inherited)?;
        let mut addresses = local_addresses(&listeners)?;
        let advertised = advertised(&options, &addresses, &startup).await;
        startup.check_directory(&options, advertised).await?;
        upgrade::snapshot(&options, schedule.as_ref()).await;
        crate::full_disk::make_room(&options.data_dir);
        let mut member = Member::prepare(&options, advertised, &startup).await?;
        startup.prepare(&mut options, member.joined());
        let (replica, encryption) = member.open_replica(&options).await?;
        if let Err(error) = data_dir::check_beside_store(&options.data_dir, &replica, member.port.is_some()) {
            replica.stop().await;
            return Err(error);
        }
        replica.set_essential(is_essential);
        let settled =
            startup.settle(&replica, (advertised, member.joined()), (&mut options, &mut controllers)).await;
        if settled.is_err() {
            replica.stop().await;
        }
        let (pending, hardening) = settled?;
        let mut settings = settings::of(&options, &controllers);
        settings.extend(hardening.settings.clone());
        let vips: Vec<_> =
            controllers.api_vip.addresses().map(|vip| SocketAddr::new(vip, advertised.port())).collect();
        for listener in api_vip::listen(&vips, &addresses)? {
            listeners.insert(options.listen.len(), listener);
        }
        addresses.extend(vips);
        let mut identities = Identities::open(&options, &addresses, advertised.ip())?;
        identities.kubeconfig_access = credentials.kubeconfig_access;
        if member.port.is_some() {
            identities.bind_to(&replica.status());
        }
        let (pki, trust) = (identities.pki(), identities.pki().trust());
        let authority = trust.authority().clone();
        let (server, _) = identities.server(std::time::SystemTime::now())?;
        let serving = Arc::new(ServingCertificate::new(&server)?);
        let tls = Arc::new(server_config(pki.roots.clone(), serving.clone())?);
        identities.write_kubeconfig(std::time::SystemTime::now())?;
        identities.kubeconfig_access.warn_if_unreachable(&options.kubeconfig());
        let (peer, _) = identities.peer(std::time::SystemTime::now())?;
        let for_servers = Arc::new(ServingCertificate::new(&peer)?);
        let (server_token, agent_token) = member::token_files(&options);
        pki.repin(&server_token).and_then(|()| pki.repin(&agent_token))?;
        let tokens = join_tokens(&server_token, &agent_token, &chosen_tokens, &trust.pin())?;
        if let Err(error) = crate::join::tokens::link(&options.data_dir, &server_token) {
            tracing::warn!(%error, "failed to link join-token to server-token, continuing");
        }
        let issuer = open_issuer(&identities.directory().join("service-account.key"))?;
        let metrics = ApiMetrics::default();
        metrics.observe(replica.clone());
        crate::backups::observe(&metrics.registry, replica.clone());
        let audit = match options.audit() {
            Some(settings) => Audit::open(&settings, metrics.clone())?,
            None => Audit::default(),
        };
        replica.succeed(former(&replica.view(), replica.status().cluster));
        let aggregation = Aggregation::open(identities.directory(), std::time::SystemTime::now())?;
        let api = Arc::new_cyclic(|api| Api {
            replica,
            registry: Registry::new(),
            authorizer: Authorizer::default(),
            clock: Arc::new(SystemClock),
            issuer,
            oidc,
            ca: trust.bundle.clone(),
            pki,
            service_cidrs: options.service_cidr.clone(),
            cluster_cidrs: options.cluster_cidr.clone(),
            max_object: options.max_object_bytes as usize,
            admission: Admission::default(),
            aggregation,
            metrics,
            servers: Live::new(options.node_name(), advertised, member.address.clone())
                .started(member.port.is_some(), settings),
            shared: Shared::new(&options.data_dir, server_token, agent_token).with_tokens(tokens.clone()),
            encryption: Some(encryption),
            streams: Streams::default(),
            dialer: Dialer::new(api.clone()),
            summaries: Summaries::default(),
            heartbeats: Default::default(),
            monitoring: Default::default(),
            controllers,
            hardening,
            discovery: Default::default(),
            open_streams: Default::default(),
            routes: crate::routes::ROUTES,
            shutdown: CancellationToken::new(),
        });
        crate::pki::use_keys(&api, &trust.state)?;
        // Custom resources in a recovered store are served from the first request on.
        extensions::load(&api);
        let seats = options.max_requests_inflight.saturating_add(options.max_mutating_requests_inflight);
        let flow_control = FlowControl::new(&api.replica, seats, &api.metrics);
        let stack = Stack {
            drain: Drain::default(),
            api,
            in_process: InProcess::default(),
            join: Join { authority, tokens },
            health: Arc::default(),
            audit,
            flow_control,
            request_timeout: Duration::from_secs(options.request_timeout),
        };
        let stack = Arc::new(stack);
        Ok(Self {
            options,
            stack,
            listeners,
            tls,
            identities,
            serving,
            for_servers,
            schedule,
            member,
            pending,
            notifier: None,
            lock,
        })
    }

    /// The addresses of the listeners, inherited sockets last.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.iter().filter_map(|listener| listener.local_addr().ok()).collect()
    }

    /// The URL and the token's file with which an agent on this machine joins. Only the token for servers gets the
    /// server's name.
    pub fn invitation(&self) -> (&str, PathBuf) {
        (self.identities.loopback_url(), member::token_files(&self.options).0)
    }

    /// The options that the server runs with: those it was opened with, and the cluster's settings in their place.
    pub fn options(&self) -> (&Options, &ControllerOptions) {
        (&self.options, &self.stack.api.controllers)
    }

    /// A function that says whether `/readyz` succeeds, and otherwise why not. It does not keep the server alive.
    pub fn readiness(&self) -> impl Fn() -> Result<(), Unhealthy> + Send + use<> {
        let stack = Arc::downgrade(&self.stack);
        move || {
            let stack = stack.upgrade().ok_or_else(|| Unhealthy("the server has stopped".to_owned()))?;
            stack.health.readiness(&stack.api)
        }
    }

    /// A function that answers requests of this process, without the cost of TLS and a socket. They need a bearer token,
    /// and pass the same filters as all others. It keeps the server's store open.
    pub fn handler(
        &self,
    ) -> impl Fn(http::Request<Bytes>) -> BoxFuture<'static, Response> + Send + Sync + use<> {
        let stack = self.stack.clone();
        move |request| Box::pin(stack.clone().answer_in_process(request))
    }

    /// The parts of the server.
    pub fn api(&self) -> &Arc<Api> {
        &self.stack.api
    }

    /// Runs `notifier` whenever this server leads and the Notification exists. Its token may read the whole cluster. Its
    /// future is dropped when the object is deleted.
    #[must_use]
    pub fn with_notifier(self, notifier: OnLeader) -> Self {
        Self { notifier: Some(notifier), ..self }
    }

    /// Serves until `shutdown`; `on_leader` runs whenever this server leads.
    pub fn run(
        self,
        on_leader: Option<OnLeader>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(self.serve(on_leader, shutdown))
    }

    async fn serve(self, on_leader: Option<OnLeader>, shutdown: CancellationToken) -> anyhow::Result<()> {
        let Self {
            options,
            stack,
            listeners,
            tls,
            identities,
            serving,
            for_servers,
            schedule,
            mut member,
            pending,
            notifier,
            lock,
        } = self;
        let (joining, raft_stop) = (member.joining(), CancellationToken::new());
        let raft = match member.port.take() {
            Some(port) => {
                let tls = PeerTls::new(stack.api.pki.roots.clone(), for_servers.clone())?;
                stack.api.streams.ask_others(tls.api.clone());
                let encryption =
                    stack.api.encryption.clone().context("the store was opened without its keys")?;
                let (api, listen) = (&stack.api, local_addresses(&listeners)?.first().copied());
                let local = Local::new(options.data_dir.clone(), member.address.clone(), listen);
                let (threads, serving, peers) =
                    port.start(tls, &api.replica, encryption, local, raft_stop.clone())?;
                crate::heartbeats::accept_forwarded(api, &peers);
                observe_paths(&api.metrics.registry, api.replica.clone(), peers.clone());
                crate::monitoring::serve_on_links(api, &peers);
                api.servers.set_peers(peers);
                Some((threads, serving))
            }
            None => None,
        };
        let (drain, connections, background) = (stack.drain.clone(), TaskTracker::new(), TaskTracker::new());
        let capacity = server::Capacity::new(&stack.api.metrics.registry);
        for listener in listeners {
            if let Ok(address) = listener.local_addr() {
                tracing::info!(%address, "serving");
            }
            let stop = stack.api.shutdown.clone();
            let serving = server::serve_within(
                capacity.clone(),
                listener,
                tls.clone(),
                stack.clone(),
                stop,
                drain.clone(),
                connections.clone(),
            );
            // Among the connections, so that a stop also waits for the clients in the accept queue.
            connections.spawn(serving);
        }
        if joining.is_none() {
            startup::invite(&options, stack.api.servers.own().address);
        }
        let stop = CancellationToken::new();
        let lead = leader::Leader {
            api: stack.api.clone(),
            in_process: stack.in_process.clone(),
            health: stack.health.clone(),
            access_url: identities.loopback_url().to_owned(),
            on_leader,
            notifier,
            scheduling: crate::scheduler::Settings::new(&stack.api.controllers),
        };
        background.spawn(lead.run(stop.clone()));
        let upkeep = Upkeep {
            api: stack.api.clone(),
            known: ServersFile::of(&options.data_dir),
            url: options.server.clone().filter(|_| raft.is_some() && joining.is_none()),
            follows_address: options.api_address().is_none()
                && options.listen.first().is_some_and(|listen| listen.ip().is_unspecified()),
            flags: options.written_flags.clone(),
            schedule,
            identities: Arc::new(identities),
            serving,
            for_servers,
            pending: Arc::new(pending.into()),
            stop: stop.clone(),
        };
        upkeep.begin(&background);
        let name = options.node_name();
        let application = Application { data_dir: &options.data_dir, name: &name, address: &member.address };
        let ended = tokio::select! {
            () = shutdown.cancelled() => Ok(()),
            error = store_failure(&stack.api.replica) => Err(error),
            Err(error) = finish(joining, &application, &stack.api) => Err(error),
        };
        stop_in_order(&options, &stack.health, &stack.api, &drain, &connections, &stop).await;
        background.close();
        background.wait().await;
        stack.audit.flush().await;
        // The Raft port closes before the replica stops, because requests to a stopped replica would be logged as
        // errors.
        raft_stop.cancel();
        let threads = match raft {
            Some((threads, serving)) => {
                // A panic was already logged by the panic hook.
                let _ = serving.await;
                Some(threads)
            }
            None => None,
        };
        stack.api.replica.stop().await;
        drop((threads, lock));
        tracing::info!("stopped");
        ended
    }
}

/// Completes a join. Returns only if that fails.
async fn finish(
    joining: Option<Joining>,
    application: &Application<'_>,
    api: &Api,
) -> anyhow::Result<std::convert::Infallible> {
    if let Some((joining, peers)) = joining.zip(api.servers.peers()) {
        let ca = api.pki.trust().bundle.clone();
        tokio::select! {
            finished = application.finish(&joining, &api.replica) => finished?,
            never = introduction::run(peers, joining.server(), &ca, || api.pki.member_identity()) => match never {},
        }
        peers.follow(&api.replica);
    }
    std::future::pending().await
}

/// Stops the server in order: readiness, new connections, watches, requests in progress, and last the connections that
/// remain after the grace period.
async fn stop_in_order(
    options: &Options,
    health: &Health,
    api: &Api,
    drain: &Drain,
    connections: &TaskTracker,
    stop: &CancellationToken,
) {
    health.set_draining();
    tokio::time::sleep(Duration::from_secs(options.shutdown_delay)).await;
    // Before the leader's tasks end, so that no more clients are sent here.
    servers::leave(api).await;
    servers::hand_over(api).await;
    stop.cancel();
    drain.begin.raise();
    api.shutdown.cancel();
    connections.close();
    let grace = Duration::from_secs(options.shutdown_grace);
    if tokio::time::timeout(grace, connections.wait()).await.is_err() {
        tracing::warn!(
            open = connections.len(),
            "failed to finish requests within --shutdown-grace, closing their connections"
        );
    }
    drain.end.raise();
    connections.wait().await;
    api.streams.ended().await;
}

/// Checks what the types of the flags cannot express.
fn check(options: &Options) -> anyhow::Result<()> {
    if options.listen.is_empty() {
        bail!("--listen needs at least one address");
    }
    for (flag, addresses) in [
        ("--advertise-address", options.advertise_address.as_slice()),
        ("--node-ip", &options.node_ip),
        ("--node-external-ip", &options.node_external_ip),
    ] {
        if let Some(address) = addresses.iter().find(|address| address.is_unspecified()) {
            bail!(
                "{flag}: other machines cannot connect to {address}; specify this machine's address, or omit \
                 the flag"
            );
        }
    }
    for (flag, cidrs) in
        [("--service-cidr", &options.service_cidr), ("--cluster-cidr", &options.cluster_cidr)]
    {
        if let Some(cidr) = cidrs.iter().find(|cidr| cidr.trunc() != **cidr) {
            bail!("{flag}: {cidr} has host bits set, did you mean {}?", cidr.trunc());
        }
    }
    for service in &options.service_cidr {
        let overlaps =
            |cidr: &&ipnet::IpNet| cidr.contains(&service.addr()) || service.contains(&cidr.addr());
        if let Some(cluster) = options.cluster_cidr.iter().find(overlaps) {
            bail!("--service-cidr {service} and --cluster-cidr {cluster} overlap");
        }
    }
    Ok(())
}

fn listen(options: &Options, inherited: Vec<TcpListener>) -> anyhow::Result<Vec<TcpListener>> {
    let bind =
        |address: &SocketAddr| server::bind(*address).with_context(|| format!("cannot listen on {address}"));
    let mut listeners = options.listen.iter().map(bind).collect::<anyhow::Result<Vec<_>>>()?;
    listeners.extend(inherited);
    Ok(listeners)
}

fn local_addresses(listeners: &[TcpListener]) -> anyhow::Result<Vec<SocketAddr>> {
    listeners.iter().map(|listener| listener.local_addr().context("a socket has no address")).collect()
}

/// The address and port at which other machines reach this server.
async fn advertised(options: &Options, addresses: &[SocketAddr], startup: &Startup) -> SocketAddr {
    let first = addresses.first().copied().unwrap_or(SocketAddr::from(([127, 0, 0, 1], 0)));
    let own = match options.api_address() {
        Some(own) => own,
        None if first.ip().is_unspecified() => {
            let mut others = ServersFile::of(&options.data_dir).load();
            others.extend(options.server.iter().filter_map(|server| server.parse().ok()));
            // The only server of a cluster may have no network at all.
            let patience = if member::is_clustered(options) { NETWORK } else { Duration::ZERO };
            startup.or_last_address(outward_address(first.ip(), &others, patience).await)
        }
        None => first.ip(),
    };
    SocketAddr::new(own, first.port())
}

fn join_tokens(
    server: &Path,
    agent: &Path,
    chosen: &[JoinToken],
    ca_hash: &str,
) -> anyhow::Result<Vec<JoinToken>> {
    let open = |path: &Path, user: &str| match chosen.iter().find(|token| token.user() == user) {
        Some(chosen) => crate::join::tokens::open_chosen(path, chosen, ca_hash),
        None => Ok(open_token(path, user, ca_hash)?),
    };
    Ok(vec![open(server, SERVER_TOKEN_USER)?, open(agent, "node")?])
}
