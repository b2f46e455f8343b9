//! Starts the kubelet's parts once the node has a container runtime, and says in the Node what it can run.
//!
//! # Reasons: Nodes
//!
//! - `RuntimeReady`: A test container ran successfully.
//! - `RuntimeUnavailable`, `RuntimeDisabled`: The node has no working runtime, or is configured to run no pods.

use std::net::IpAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::future::{BoxFuture, OptionFuture, join3};
use litek8s_client::{Client, Condition, NodeStatusPart};
use litek8s_daemon::files;
use litek8s_podspec::Resources;
use litek8s_runtime::{Choice, Runtime};
use litek8s_volume::remove::{self, Mounts};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::eviction::{Eviction, Pressure, Signal};
use crate::fence_renewals::Renewals;
use crate::freeze_lock::FreezeLock;
use crate::host::{Host, PODS};
use crate::images::Images;
use crate::launches::Launches;
use crate::lookup::{Lookup, RuntimeState};
use crate::machine::{self, signed, unsigned};
use crate::metrics::KubeletMetrics;
use crate::node_key::NodeKey;
use crate::objects::Objects;
use crate::plugins::Plugins;
use crate::pod::PodContext;
use crate::pods::Pods;
use crate::root::{Root, boot_id};
use crate::standby;
use crate::standby_table::Standbys;
use crate::start_queue::StartQueue;
use crate::streams::{Containers, PodStreams};
use crate::table::PodTable;
use crate::volumes::PROJECTED;
use crate::volumes::local_path::Store;
use crate::{
    ClusterDns, Options, PodNetwork, RuntimeOption, checkpoint, devices, disk, disk_health, shutdown, volumes,
};

/// The name of the kubelet's part of the Node's status.
const COMPONENT: &str = "kubelet";
/// Condition of a Node: whether it runs pods.
const RUNTIME_READY: &str = "ContainerRuntimeReady";
/// How often a node without a runtime looks whether one has been installed.
const RUNTIME_RETRY: Duration = Duration::from_secs(30);

/// What a kubelet is built from.
pub struct Config {
    /// The flags.
    pub options: Options,
    /// The agent's state directory.
    pub state_dir: PathBuf,
    /// The node's internal addresses.
    pub host_ips: Vec<IpAddr>,
    /// The agent's client.
    pub client: Client,
    /// Where pods find DNS.
    pub dns: ClusterDns,
    /// Connects the pods.
    pub network: Arc<dyn PodNetwork>,
    /// Becomes true when the machine shuts down. All containers are stopped then.
    pub stopping: watch::Receiver<bool>,
    /// Encrypts the Secrets that are saved for pods.
    pub key: NodeKey,
}

/// The kubelet's role on a standalone node.
pub struct Kubelet {
    config: Config,
    host_ips: watch::Receiver<Vec<IpAddr>>,
    lookup: Arc<Lookup>,
    has_containers: watch::Sender<bool>,
}

impl Kubelet {
    /// Nothing happens before [`Kubelet::run`].
    pub fn new(mut config: Config) -> Self {
        config.state_dir = std::path::absolute(&config.state_dir).unwrap_or(config.state_dir);
        let (_, host_ips) = watch::channel(config.host_ips.clone());
        Self { config, host_ips, lookup: Arc::default(), has_containers: watch::Sender::default() }
    }

    /// Follows these internal addresses of the node instead of keeping [`Config::host_ips`].
    #[must_use]
    pub fn with_host_ips(self, host_ips: watch::Receiver<Vec<IpAddr>>) -> Self {
        Self { host_ips, ..self }
    }

    /// Whether a container runs.
    pub fn has_containers(&self) -> watch::Receiver<bool> {
        self.has_containers.subscribe()
    }

    /// The longest that stopping all containers takes when the machine shuts down.
    pub fn shutdown_timeout(&self) -> Duration {
        shutdown::time_limit(&self.config.options.grace.stages())
    }

    /// The containers, for logs, exec and statistics.
    pub fn containers(&self) -> Arc<dyn Containers> {
        Arc::new(PodStreams::new(self.lookup.clone()))
    }

    /// Runs the node's pods until `shutdown`; they go on after that.
    ///
    /// # Errors
    /// When one of its tasks has died. A node that cannot run pods is no error: its Node says why.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(
            async move { shutdown.run_until_cancelled(self.run_pods(&shutdown)).await.unwrap_or(Ok(())) },
        )
    }

    async fn run_pods(&self, shutdown: &CancellationToken) -> anyhow::Result<()> {
        let _disk_health = (self.config.options.runtime != RuntimeOption::None).then(|| {
            let task = disk_health::run(self.config.client.clone(), self.config.state_dir.clone());
            AbortOnDropHandle::new(tokio::spawn(task))
        });
        let (pressure, mut pressures) = watch::channel(Pressure::default());
        let (host, pods) = self.start(&pressures).await;
        tracing::info!(runtime = host.runtime.version(), "running pods");
        // A task of its own: fenced pods end if anything holds it up.
        let renewing = host.clone();
        let _renewals =
            AbortOnDropHandle::new(tokio::spawn(
                async move { renewing.renewals.run(&renewing.client).await },
            ));
        if let Err(error) = machine::lower_oom_score(Path::new("/proc/self/oom_score_adj")) {
            tracing::debug!(%error, "failed to lower the agent's OOM score, keeping it");
        }
        self.lookup.host.get_or_init(|| host.clone());
        let table = host.table.clone();
        host.client.diagnostics().register(move || table.diagnose());
        let (sampler, thresholds) = (self.lookup.sampler.clone(), self.config.options.eviction_hard.clone());
        let eviction = Eviction { host: host.clone(), sampler, thresholds, pressure };
        let space = crate::space::run(&host, &self.config.options.eviction_hard);
        let eviction = futures::future::join(eviction.run(), space);
        let report = async {
            loop {
                self.report_ready(&host, *pressures.borrow_and_update());
                if pressures.changed().await.is_err() {
                    return;
                }
            }
        };
        let local_path = volumes::local_path::serve(host.client.clone(), host.local_volumes.clone());
        let standbys = standby::run(&host, &self.config.options.eviction_hard);
        let local_path = join3(local_path, self.lookup.backups.recover(&host), standbys);
        let (images, drain) = (
            host.images.run(shutdown.clone()),
            shutdown::run(
                &host,
                self.config.options.grace.stages(),
                self.config.stopping.clone(),
                &self.has_containers,
            ),
        );
        let table = host.table.clone();
        let active =
            move || table.all().iter().filter(|it| !it.progress.finished).map(|it| it.pod.clone()).collect();
        let plugins = OptionFuture::from(
            host.plugins.as_ref().map(|plugins| plugins.run(&host.state_dir, &host.devices, active)),
        );
        let plugins = join3(plugins, host.devices.run(), devices::report(&host.client, &host.devices));
        let others = async { tokio::join!(report, eviction, images, local_path, plugins, drain) };
        tokio::select! {
            result = pods.run() => result,
            _ = others => Ok(()),
        }
    }

    /// Waits until the node can run pods.
    async fn start(&self, pressure: &watch::Receiver<Pressure>) -> (Arc<Host>, Pods) {
        let choice = match self.config.options.runtime {
            RuntimeOption::Auto => Choice::Auto,
            RuntimeOption::Crun => Choice::Crun,
            RuntimeOption::Runc => Choice::Runc,
            RuntimeOption::None => {
                self.lookup.runtime_state.send_replace(RuntimeState::Absent);
                self.report_unready("RuntimeDisabled", "the agent was started with --runtime none");
                return std::future::pending().await;
            }
        };
        let rotation = self.config.options.limits.log_rotation();
        let config = litek8s_runtime::Config {
            choice,
            rotation,
            ..litek8s_runtime::Config::new(&self.config.state_dir)
        };
        let mut reported = String::new();
        loop {
            let attempt = async {
                let host = Arc::new(self.open(config.clone()).await?);
                anyhow::Ok((
                    host.clone(),
                    Pods::restore(host, pressure.clone(), self.config.stopping.clone()).await?,
                ))
            };
            let error = match attempt.await {
                Ok(started) => return started,
                Err(error) => format!("{error:#}"),
            };
            self.lookup.runtime_state.send_replace(match config.has_oci_runtime() {
                true => RuntimeState::Failed(error.clone()),
                false => RuntimeState::Absent,
            });
            if error != reported {
                tracing::warn!(error, "failed to start the container runtime, this node runs no pods");
                self.report_unready("RuntimeUnavailable", &error);
                reported = error;
            }
            tokio::time::sleep(RUNTIME_RETRY).await;
        }
    }

    async fn open(&self, config: litek8s_runtime::Config) -> anyhow::Result<Host> {
        let (client, state_dir) = (self.config.client.clone(), self.config.state_dir.clone());
        files::private_directory(&state_dir).with_context(|| state_dir.display().to_string())?;
        let root = &self.config.options.kubelet_root_dir;
        litek8s_daemon::mounts::wait(root).await;
        let limits = &self.config.options.limits;
        // A TPM works while the runtime is tested.
        let key =
            (self.config.options.save_secrets && config.has_oci_runtime()).then(|| self.config.key.state());
        let runtime = Runtime::open(config).await?;
        let standbys = Standbys::open(&state_dir);
        let images =
            Images::open(&state_dir, client.clone(), &self.config.options.images, standbys.key.clone())
                .context("failed to open the image store")?
                .with_gc_policy(limits.image_gc());
        let capacity = machine::capacity(&state_dir, self.config.options.max_pods, runtime.machine_limits())
            .context("failed to measure the machine")?;
        let context = PodContext {
            node_name: client.node_name().to_owned(),
            allocatable: limits.reserve(self.allocatable(&capacity))?,
            capacity,
            cluster_domain: self.config.dns.domain.clone(),
            resolv_conf: self.config.dns.resolv_conf.clone(),
            ..PodContext::default()
        };
        let for_pods = litek8s_runtime::Resources {
            cpu_request_millis: Some(unsigned(context.allocatable.cpu())),
            cpu_limit_millis: None,
            memory_limit_bytes: Some(unsigned(context.allocatable.memory())),
        };
        if let Err(error) = runtime.set_allocatable(for_pods) {
            tracing::warn!(%error, "failed to limit pods to the node's allocatable resources, continuing");
        }
        let (objects, network, table) = (
            Objects::new(client.clone()).with_key(key.unwrap_or_else(|| self.config.key.off())),
            self.config.network.clone(),
            PodTable::default(),
        );
        Ok(Host {
            plugins: Plugins::open(&client, &state_dir, root),
            devices: litek8s_plugins::devices::Manager::open(&state_dir, boot_id()?),
            dns: self.config.dns.clone(),
            unsafe_sysctls: self.config.options.allowed_unsafe_sysctls.clone(),
            ips: self.host_ips.clone(),
            client,
            runtime,
            images,
            objects,
            network,
            table,
            metrics: KubeletMetrics::default(),
            launches: Launches::default(),
            freezes: FreezeLock::default(),
            renewals: Renewals::default(),
            watchdog_device: self.config.options.watchdog_device.clone(),
            starts: StartQueue::new(std::thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)),
            stopped_sources: watch::Sender::default(),
            claim_fills: watch::Sender::default(),
            local_volumes: Store::new(&state_dir, self.config.options.default_local_storage_path.clone()),
            standbys,
            state_dir,
            context,
        })
    }

    /// The capacity less what eviction keeps free.
    fn allocatable(&self, capacity: &Resources) -> Resources {
        let mut allocatable = capacity.clone();
        for signal in [Signal::Memory, Signal::Disk] {
            let total = unsigned(capacity.get(signal.resource()));
            let reserve = self.config.options.eviction_hard.minimum(signal, total);
            allocatable.set(signal.resource(), signed(total.saturating_sub(reserve)));
        }
        let memory = allocatable.memory().saturating_sub(crate::huge_pages::total(capacity));
        allocatable.set(litek8s_podspec::MEMORY, memory.max(0));
        allocatable
    }

    fn report_ready(&self, host: &Host, pressure: Pressure) {
        let ready = Condition::new(RUNTIME_READY, true, "RuntimeReady", "a test container ran successfully");
        let part = NodeStatusPart {
            capacity: host.context.capacity.to_list(),
            allocatable: host.context.allocatable.to_list(),
            conditions: pressure.conditions().into_iter().chain([ready]).collect(),
            container_runtime_version: Some(host.runtime.version().to_owned()),
            ..NodeStatusPart::default()
        };
        self.config.client.node_status().set(COMPONENT, part);
    }

    fn report_unready(&self, reason: &str, message: &str) {
        let conditions = vec![Condition::new(RUNTIME_READY, false, reason, message)];
        self.config.client.node_status().set(
            COMPONENT,
            NodeStatusPart {
                conditions,
                container_runtime_version: Some("none".to_owned()),
                ..NodeStatusPart::default()
            },
        );
    }
}

/// Kills what [`stop_pods`](crate::stop_pods) has left of the pods of a node whose agent is stopped, and removes their
/// mounts, cgroups, files and logs. Images and the data of persistent volumes stay. Blocks.
///
/// # Errors
/// When something could not be removed.
pub fn cleanup(state_dir: &Path) -> anyhow::Result<()> {
    let state_dir = std::path::absolute(state_dir)?;
    litek8s_runtime::cleanup(&state_dir).context("failed to end the pods")?;
    // A damaged file that nothing replaces is an error: the pods' mounts in the root would stay.
    let root = Root::last_used(&state_dir)?.map_or_else(|| Root::load(&state_dir), |root| Ok(Some(root)))?;
    if let Some(root) = root {
        root.remove(&state_dir)?;
    }
    disk::absent(litek8s_plugins::devices::remove_checkpoint(&state_dir))?;
    disk_health::remove_file(&state_dir)?;
    crate::eviction::remove_reserve(&state_dir)?;
    crate::backup::cleanup(&state_dir);
    let pods = state_dir.join(PODS);
    for directory in checkpoint::pod_dirs(&pods)? {
        checkpoint::remove_pod_files(&directory)
            .with_context(|| format!("failed to remove {}", directory.display()))?;
    }
    remove::tree(&state_dir.join(PROJECTED), Mounts::Unmount)?;
    if disk::entries(&pods)?.is_empty() {
        disk::absent(std::fs::remove_dir(pods))?;
    }
    Ok(())
}
