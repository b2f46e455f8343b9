//! The background process that publishes the ports of a cluster's Services on the user's machine. It follows the
//! relay's list, and waits for the relay while the engine is down. It exits when the cluster's record changes or
//! disappears, so nobody has to kill it by a process id that may have been reused.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::convert::Infallible;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_daemon::platform;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::name::ClusterName;
use crate::ports;
use crate::record::{self, Connection, Directory};
use crate::relay::{self, Link, Published, Target};

/// The file that a running forwarder keeps locked.
const LOCK: &str = "forwarder.lock";
/// The list of its ports, which exists while it is connected to the relay.
const PORTS: &str = "published.json";
const LOG: &str = "forwarder.log";
/// The interval at which the forwarder reads the record, and tries to reach the relay again.
const TICK: Duration = Duration::from_millis(500);
/// The interval at which a command checks on the forwarder, and how long it waits for it.
const LOOK: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(30);
/// How long a new forwarder tries to get the lock, which commands hold for a moment to see whether it is free.
const LOCK_PATIENCE: Duration = Duration::from_secs(2);

/// Starts the forwarder unless it is running, and waits until it has reached the relay.
pub(crate) async fn start(name: &ClusterName, directory: &Directory) -> Result<()> {
    spawn(name, directory)?;
    let is_connected = within(PATIENCE, || Ok(directory.file(PORTS).exists().then_some(()))).await?.is_some();
    ensure!(
        is_connected,
        "the container's ports cannot be reached on 127.0.0.1: use an engine that runs on this machine, not a \
         remote one"
    );
    Ok(())
}

/// Starts the forwarder again if it has ended, as it does when the machine restarts. It waits only briefly for that.
pub(crate) async fn resume(name: &ClusterName, directory: &Directory) -> Result<()> {
    if directory.load().is_some_and(|record| record.connection.is_some()) && spawn(name, directory)? {
        within(LOCK_PATIENCE, || Ok(directory.file(PORTS).exists().then_some(()))).await?;
    }
    Ok(())
}

/// Returns whether a forwarder had to be started.
fn spawn(name: &ClusterName, directory: &Directory) -> Result<bool> {
    let Some(lock) = directory.try_lock(LOCK)? else { return Ok(false) };
    record::remove_file(&directory.file(PORTS))?;
    drop(lock);
    let mut command = Command::new(std::env::current_exe().context("failed to find this program")?);
    command.args(["dev", "forwarder", "--name", name.as_str()]);
    // Windows cannot delete a process' working directory, so the forwarder must not keep the user's.
    command.current_dir(directory.file(".."));
    command.stdout(Stdio::null()).stderr(File::create(directory.file(LOG))?);
    platform::spawn_detached(&mut command).context("failed to start the forwarder of ports")?;
    Ok(true)
}

/// Waits until the forwarder has exited, after the record was changed or removed.
pub(crate) async fn await_exit(directory: &Directory) -> Result<()> {
    let lock = within(PATIENCE, || directory.try_lock(LOCK)).await?;
    lock.map(drop).context("the process `litek8s dev forwarder` does not exit: end it, and try again")
}

/// The ports that are published now.
pub(crate) fn published(directory: &Directory) -> Vec<Published> {
    let text = fs::read(directory.file(PORTS)).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Repeats `attempt` until it returns a value, or the time is up.
async fn within<T>(patience: Duration, attempt: impl Fn() -> Result<Option<T>>) -> Result<Option<T>> {
    let deadline = Instant::now() + patience;
    loop {
        match attempt()? {
            None if Instant::now() < deadline => sleep(LOOK).await,
            result => return Ok(result),
        }
    }
}

/// `dev forwarder`: serves until `stop` is cancelled or the record no longer has the same connection.
pub(crate) async fn run(name: &ClusterName, stop: CancellationToken) -> Result<()> {
    let directory = Directory::of(name)?;
    let recorded = || directory.load().and_then(|record| record.connection);
    let connection = Arc::new(recorded().with_context(|| format!("cluster {name} is not up"))?);
    // If two commands have each started a forwarder, one of them ends here.
    let Some(_lock) = within(LOCK_PATIENCE, || directory.try_lock(LOCK)).await? else { return Ok(()) };
    litek8s_daemon::open_files::raise_limit();
    let outdated = async {
        while recorded().as_ref() == Some(&connection) {
            sleep(TICK).await;
        }
    };
    let mut forwarder =
        Forwarder { directory: &directory, connection: connection.clone(), earlier: BTreeMap::new() };
    tokio::select! {
        failed = forwarder.serve() => failed?,
        () = outdated => {}
        () = stop.cancelled() => {}
    }
    record::remove_file(&directory.file(PORTS))
}

struct Forwarder<'a> {
    directory: &'a Directory,
    connection: Arc<Connection>,
    /// The port on this machine that each Service had last, so that it gets it again after a restart of the engine.
    earlier: BTreeMap<Target, u16>,
}

impl Forwarder<'_> {
    /// Returns only with an error.
    async fn serve(&mut self) -> Result<()> {
        loop {
            let Err(error) = self.follow().await;
            if self.directory.file(PORTS).exists() {
                tracing::warn!("lost the connection to the cluster's container, waiting for it: {error:#}");
                record::remove_file(&self.directory.file(PORTS))?;
            }
            sleep(TICK).await;
        }
    }

    /// Keeps a listener for each port in the relay's list, for as long as the relay answers.
    async fn follow(&mut self) -> Result<Infallible> {
        let mut link = open(&self.connection, None).await?;
        let mut open: BTreeMap<Target, (SocketAddr, AbortOnDropHandle<()>)> = BTreeMap::new();
        let mut written = None;
        loop {
            let wanted: Vec<Target> = link.next_list().await?.iter().map(Published::target).collect();
            let gone: Vec<_> = open.extract_if(.., |target, _| !wanted.contains(target)).collect();
            for (target, (_, task)) in gone {
                self.earlier.remove(&target);
                // The port must be free before another Service gets it.
                task.abort();
                let _ = task.await;
            }
            for target in wanted {
                let Entry::Vacant(entry) = open.entry(target) else { continue };
                match self.publish(entry.key()).await {
                    Ok(listening) => _ = entry.insert(listening),
                    Err(error) => {
                        tracing::warn!(port = ?entry.key(), %error, "failed to publish a port, trying again later");
                    }
                }
            }
            let list =
                open.iter().map(|((service, port), (at, _))| Published::new(service.clone(), *port, *at));
            let list: Vec<Published> = list.collect();
            if written.as_ref() != Some(&list) {
                record::write(&self.directory.file(PORTS), &serde_json::to_vec(&list)?)?;
                written = Some(list);
            }
        }
    }

    async fn publish(&mut self, target: &Target) -> Result<(SocketAddr, AbortOnDropHandle<()>)> {
        let earlier = self.earlier.get(target).copied();
        let listener = ports::listen_near(self.connection.spec.address(), target.1, earlier).await?;
        let address = listener.local_addr()?;
        self.earlier.insert(target.clone(), address.port());
        let task = tokio::spawn(forward(listener, self.connection.clone(), target.clone()));
        Ok((address, AbortOnDropHandle::new(task)))
    }
}

async fn forward(listener: TcpListener, connection: Arc<Connection>, target: Target) {
    loop {
        let client = relay::accept(&listener).await;
        let (connection, target) = (connection.clone(), target.clone());
        tokio::spawn(async move {
            let passed = async { open(&connection, Some(target)).await?.join(client).await };
            if let Err(error) = passed.await {
                tracing::warn!("failed to pass a connection: {error:#}");
            }
        });
    }
}

async fn open(connection: &Connection, target: Option<Target>) -> Result<Link> {
    let relay = SocketAddr::from((Ipv4Addr::LOCALHOST, connection.spec.relay_port));
    Link::open(relay, &connection.password, target).await
}
