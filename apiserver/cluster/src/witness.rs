//! `litek8s witness`: a third voter for a cluster of two servers, on any machine. It stores votes and the end of the
//! Raft log, a few MB, but no objects and none of the cluster's keys.

mod pass;

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::Args;
use futures::future::BoxFuture;
use litek8s_daemon::files;
use litek8s_daemon::join_token::{JoinToken, TokenSource};
use litek8s_daemon::lock::DirectoryLock;
use litek8s_daemon::metrics::Metrics;
use litek8s_daemon::serve::{self, Readiness};
use litek8s_daemon::servers::{ServerUrl, ServersFile};
use litek8s_daemon::tls::{Roots, ServingCertificate};
use litek8s_raft::{Config, Replica, Start};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::encryption::Encryption;
use crate::introduction;
use crate::metrics::{observe, observe_paths};
use crate::options::{Heartbeat, server_name};
use crate::outward::{AddressFollower, NETWORK, outward_address};
use crate::peers::{Local, Peers};
use crate::raft_port::RaftPort;
use crate::tls::PeerTls;
use pass::Pass;

/// Intervals at which a witness checks whether the cluster answers (`LOOK`), and whether its address has to be
/// announced, its certificate renewed or its list of servers updated (`CHECK`).
const LOOK: Duration = Duration::from_secs(1);
const CHECK: Duration = Duration::from_secs(10);
/// Delay before a failed check is repeated.
const AGAIN: Duration = Duration::from_secs(5);
/// How long the cluster may take to make the witness a voter.
const TAKEN_IN: Duration = Duration::from_secs(120);

/// Flags of `litek8s witness`.
#[derive(Debug, Clone, Args)]
#[command(group(clap::ArgGroup::new("proof").args(TokenSource::FLAGS).requires("server")))]
pub struct Options {
    /// The directory in which the witness stores its votes and the latest Raft log entries.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/litek8s-witness")]
    pub data_dir: PathBuf,
    /// The address and port on which to accept connections from the servers.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:6444", value_parser = serve::address)]
    pub listen: SocketAddr,
    /// The address at which the servers reach this machine; by default the source address of the
    /// route to them.
    #[arg(long, value_name = "ADDRESS")]
    pub advertise_address: Option<IpAddr>,
    /// The name of the witness, which must differ from every server's name; the hostname by
    /// default.
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Any server of the cluster to join. Needs the token from its DIR/server-token. Both are
    /// needed only at the first start, and the token is not stored.
    #[arg(long, value_name = "URL")]
    pub server: Option<ServerUrl>,
    /// The token for `server`.
    #[command(flatten)]
    pub token: TokenSource,
    /// The timers of Raft.
    #[command(flatten)]
    pub heartbeat: Heartbeat,
    /// Serve /healthz, /readyz and /metrics on this address, over plain HTTP without authentication.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = serve::address)]
    pub metrics_listen: Option<SocketAddr>,
}

/// Runs the witness until `shutdown`. `ready` tells whether it is a voter and in contact with a leader.
///
/// # Errors
/// If the flags or the data directory are unusable, or the cluster does not accept the witness.
pub fn run(
    options: Options,
    ready: Readiness,
    shutdown: CancellationToken,
) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(serve_votes(options, ready, shutdown))
}

/// Erases the installer's copy of the server token once the witness is a member. That token opens all keys of the
/// cluster, and would do so even after the witness was removed.
async fn erase_token(directory: &Path, source: &TokenSource) -> Infallible {
    let file = Path::new("/etc/litek8s/witness-token");
    if file.exists() {
        while !Pass::is_of_member(directory) {
            tokio::time::sleep(LOOK).await;
        }
        if let Ok(token) = source.read_for(crate::protocol::SERVER_TOKEN_USER) {
            litek8s_client::erase_token_file(file, &token);
        }
    }
    std::future::pending().await
}

async fn serve_votes(options: Options, ready: Readiness, shutdown: CancellationToken) -> anyhow::Result<()> {
    let directory = &options.data_dir;
    if shutdown.run_until_cancelled(litek8s_daemon::mounts::wait(directory)).await.is_none() {
        return Ok(());
    }
    files::private_directory(directory).with_context(|| format!("make {}", directory.display()))?;
    let _lock = DirectoryLock::acquire(directory).await?;
    // A witness keeps its name when its machine gets another.
    let name = server_name(options.node_name.clone().or_else(|| Pass::name_in(directory)).as_deref());
    let port = RaftPort::open(options.listen)
        .with_context(|| format!("cannot listen on {} for servers", options.listen))?;
    let own = match options.advertise_address {
        Some(own) => own,
        None if options.listen.ip().is_unspecified() => {
            let mut servers = ServersFile::of(directory).load();
            servers.extend(options.server.clone());
            let found = outward_address(options.listen.ip(), &servers, NETWORK);
            let Some(found) = shutdown.run_until_cancelled(found).await else { return Ok(()) };
            found
        }
        None => options.listen.ip(),
    };
    let (number, follows) =
        (port.port()?, options.advertise_address.is_none() && options.listen.ip().is_unspecified());
    let follower = follows.then(|| (AddressFollower::new(own), number));
    let address = SocketAddr::new(own, number).to_string();
    let joining = match &options.server {
        // A member no longer needs the token.
        Some(server) if !Pass::is_of_member(directory) => {
            let token = options.token.read_for(crate::protocol::SERVER_TOKEN_USER).context(
                "a witness needs the server token to join; give it to an installed witness with `litek8s install \
                 witness --token-file FILE`",
            )?;
            Some((server.clone(), token))
        }
        _ => None,
    };
    crate::snapshot::check_restored(directory)?;
    let opening = Pass::open(directory, &name, &address, joining.as_ref(), options.heartbeat);
    let Some(pass) = shutdown.run_until_cancelled(opening).await else { return Ok(()) };
    let mut pass = pass?;

    let mut config = Config::witness(directory, name.clone());
    config.address.clone_from(&address);
    config.timers = options.heartbeat.or(pass.heartbeat_ms()).timers();
    config.start = Start::Join { cluster: pass.cluster()?, node: pass.id()? };
    config.transport = Some(port.transport());
    let encryption =
        Encryption::open(&mut config).with_context(|| format!("cannot open {}", directory.display()))?;
    let opened = port.threads().run(Replica::open(config)).await?;
    let replica = opened.with_context(|| {
        format!(
            "cannot open {0} (if it is damaged, run `litek8s server reset --data-dir {0}` and join again with --server)",
            directory.display()
        )
    })?;
    let certificate = Arc::new(ServingCertificate::new(pass.identity())?);
    let roots = Arc::new(Roots::new(&pass.authorities()?)?);
    let tls = PeerTls::new(roots.clone(), certificate.clone())?;
    let stop = CancellationToken::new();
    let local = Local::new(directory.clone(), address.clone(), None);
    let (threads, serving, peers) = port.start(tls, &replica, encryption.clone(), local, stop.clone())?;
    let (url, ca) = (options.server.as_ref().map(ToString::to_string), pass.ca().to_owned());
    let identity = || Pass::identity_in(directory);
    let metrics = Metrics::default();
    ready.unready("no contact with a leader yet");
    observe(&metrics, replica.clone());
    observe_paths(&metrics, replica.clone(), peers.clone());
    if let Some(address) = options.metrics_listen {
        let listener = serve::listen(address).await.context("--metrics-listen")?;
        tokio::spawn(serve::serve(listener, metrics, ready.clone(), stop.clone()));
    }
    tracing::info!(name, address, "running as a witness, which votes but stores no objects");
    let ended = tokio::select! {
        () = shutdown.cancelled() => Ok(()),
        never = encryption.rotate(&replica) => match never {},
        never = erase_token(directory, &options.token) => match never {},
        never = introduction::run(&peers, url.as_deref().unwrap_or_default(), &ca, identity), if url.is_some() => match never {},
        error = crate::storage::store_failure(&replica) => Err(error),
        Err(error) = vote(&mut pass, joining, follower, (&replica, &peers), (&certificate, &roots), &ready) => Err(error),
    };
    // First: what others ask of a replica that has ended is an error in its log.
    stop.cancel();
    // A panic was already logged by the panic hook.
    let _ = serving.await;
    replica.stop().await;
    drop(threads);
    ended
}

/// Joins the cluster if the witness is not a member yet, then reports whether the cluster answers and renews the
/// certificate. `follower` comes with the number of the Raft port. Returns only on errors.
async fn vote(
    pass: &mut Pass,
    joining: Option<(ServerUrl, JoinToken)>,
    mut follower: Option<(AddressFollower, u16)>,
    (replica, peers): (&Replica, &Arc<Peers>),
    (certificate, roots): (&ServingCertificate, &Roots),
    ready: &Readiness,
) -> anyhow::Result<Infallible> {
    let id = pass.id()?;
    let votes = || replica.voters().contains(&id);
    // A witness asks for admission only once, so that one that was removed stays removed.
    if !pass.is_member()
        && !votes()
        && let Some((server, token)) = &joining
    {
        pass.enter(server, token).await?;
        let taken_in = async {
            while !votes() {
                tokio::time::sleep(LOOK / 5).await;
            }
        };
        let taken_in = tokio::time::timeout(TAKEN_IN, taken_in).await;
        if taken_in.is_err() {
            bail!(
                "this witness was not added to the cluster: check that the servers can reach {}",
                pass.address()
            );
        }
        tracing::info!("the witness is now a voter");
    }
    let mut checked = None;
    loop {
        peers.follow(replica);
        if let Some((follower, port)) = &mut follower
            && let Some(address) = follower.look(pass.servers())
        {
            let address = SocketAddr::new(address, *port).to_string();
            tracing::info!(address, "this witness's address has changed");
            peers.advertise(replica, address.clone());
            pass.set_address(address);
        }
        if votes() && !pass.is_member() {
            pass.note_member()?;
        }
        match (replica.status().in_touch, votes() && !replica.status().sent_away) {
            (_, false) => ready.unready(
                "this witness is not a member of the cluster: stop it, run `litek8s server reset \
             --data-dir DIR` and join again",
            ),
            (false, true) => ready.unready("no contact with a leader"),
            (true, true) => ready.ready(),
        }
        if checked.is_none_or(|at: Instant| at.elapsed() >= CHECK) {
            checked = Some(Instant::now());
            if let Err(error) = check(pass, replica, certificate, roots).await {
                tracing::warn!(
                    error = format!("{error:#}"),
                    retry = true,
                    "failed to check the witness with the servers, retrying"
                );
                tokio::time::sleep(AGAIN).await;
                checked = None;
            }
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// The periodic requests to the servers: update the list of servers, renew the certificate, announce a new address. Each
/// may need the one before it.
async fn check(
    pass: &mut Pass,
    replica: &Replica,
    certificate: &ServingCertificate,
    roots: &Roots,
) -> anyhow::Result<()> {
    let members: Vec<_> = replica.moved().into_iter().chain(replica.members()).collect();
    let learned = pass.learn(&members).await;
    if pass.follow_authorities().await? {
        roots.replace(&pass.authorities()?)?;
    }
    if pass.renew().await? {
        certificate.replace(pass.identity())?;
        tracing::info!("the certificate is renewed");
    }
    pass.announce().await?;
    pass.announce_features().await;
    learned
}
