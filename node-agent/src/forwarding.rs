//! Keeps the node forwarding the cluster's packets: sets its sysctls, lets them pass the host's firewall if that is
//! asked for, and reports on the Node when the firewall drops them. It does not make the node a router for others.

mod cluster_access;
mod firewall;
mod managed;
mod neighbours;
mod switches;
mod sysctls;
mod zone_filter;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, OptionFuture};
use ipnet::IpNet;
use litek8s_client::{Client, NodeStatusPart};
use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_daemon::user_namespace::UserNamespace;
use litek8s_firewall::Port;
use litek8s_kernel::{KernelError, Netns, TableWriter, base_chains, enable_forwarding};
use litek8s_plan::Family;
use litek8s_plan::pods::PODS_TABLE;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::component::{Component, Context, Mode, report_all};
use crate::probe_results::send_if_changed;
use crate::{Options, RuntimeOption};
use firewall::{Counts, DropDetector};
use managed::ManagedFirewall;
use neighbours::NeighbourFilter;
use switches::Switches;
use sysctls::Sysctls;

const NAME: &str = "forwarding";
/// Neither sysctls nor counters have events.
const POLL_INTERVAL: Duration = Duration::from_secs(4);

/// The component.
pub(crate) struct Forwarding {
    client: Client,
    /// Whether the node forwards even without pods, as it does for Services. Beside a kubelet it is only observed.
    enable: bool,
    /// The pod networks until the Node is known.
    saved_networks: Vec<IpNet>,
    netns: Netns,
    counters: TableWriter,
    /// Whether the table of counters may exist.
    counting: bool,
    detector: DropDetector,
    state_dir: PathBuf,
    managed: Option<ManagedFirewall>,
    /// Why the firewall lacks our chains.
    failure: watch::Sender<Option<String>>,
    /// Whether `--manage-firewall` is off and could be switched on.
    could_manage: bool,
    /// The ports that the advice for a firewall opens to pods.
    cluster_ports: BTreeSet<Port>,
    sysctls: Option<Sysctls>,
    /// Both are `None` beside a kubelet, where the agent turns nothing on.
    switches: Option<Switches>,
    neighbours: Option<NeighbourFilter>,
    /// The families whose forwarding the agent has turned on.
    enabled_by_agent: watch::Sender<Vec<Family>>,
}

impl Forwarding {
    pub(crate) async fn open(
        context: &Context<'_>,
        in_mesh: bool,
        saved_networks: Vec<IpNet>,
    ) -> Result<Self, KernelError> {
        let netns = Netns::current()?;
        let (host, state_dir) = (&context.components.host, context.options.state_dir.clone());
        let is_standalone = context.mode == Mode::Standalone;
        let managed = (is_standalone && host.manage_firewall).then(|| {
            ManagedFirewall::open(
                &netns,
                &state_dir,
                context.client.clone(),
                cluster_access::of_flags(context),
            )
        });
        let sysctls = (is_standalone && host.manage_sysctls).then(|| {
            let processors = std::thread::available_parallelism().map_or(1, usize::from);
            let sysctls = Sysctls::new(
                "/proc/sys".into(),
                processors,
                context.components.pods.runtime != RuntimeOption::None,
            );
            if UserNamespace::current().is_some() { sysctls.without_the_hosts() } else { sysctls }
        });
        let neighbours =
            is_standalone.then(|| NeighbourFilter::open(in_mesh, context.addresses_in_use.clone()));
        let mut forwarding = Self {
            switches: is_standalone.then(|| Switches::load(&state_dir)),
            neighbours: neighbours.transpose()?,
            enabled_by_agent: watch::Sender::new(Vec::new()),
            state_dir,
            managed: managed.transpose()?,
            failure: watch::Sender::new(None),
            could_manage: is_standalone && !host.manage_firewall,
            cluster_ports: cluster_access::of_flags(context).cluster_ports,
            sysctls,
            client: context.client.clone(),
            enable: is_standalone && context.components.proxy.service_proxy,
            counters: TableWriter::open(&netns, firewall::TABLE)?,
            saved_networks,
            counting: true,
            netns,
            detector: DropDetector::default(),
        };
        // The pod network turns forwarding on too, as soon as it runs.
        forwarding.observe_switches();
        // Until the filter is there, the node would pass its neighbours' packets on to its router.
        let families = forwarding.enabled_by_agent.borrow().clone();
        if let Some(filter) = forwarding.neighbours.as_mut().filter(|_| !families.is_empty()) {
            warn_once(&mut None, "stop routing for neighbours", filter.sync(&families).await);
        }
        Ok(forwarding)
    }

    fn observe_switches(&mut self) {
        let needed = self.families();
        let Some(switches) = &mut self.switches else { return };
        let has_pods =
            || base_chains(&self.netns).is_ok_and(|all| all.iter().any(|one| one.table == PODS_TABLE));
        switches.observe(&self.netns, |family| needed.contains(&family) && (self.enable || has_pods()));
        send_if_changed(&self.enabled_by_agent, switches.of_agent());
    }

    /// IPv4, and IPv6 if the node has an IPv6 pod network.
    fn families(&self) -> Vec<Family> {
        let node = self.client.node().borrow().clone();
        let networks = node.iter().filter_map(|node| node.spec.as_ref()?.pod_cidrs.as_ref()).flatten();
        let listed = networks.filter_map(|network| network.parse::<IpNet>().ok());
        let saved = self.saved_networks.iter().copied().filter(|_| node.is_none());
        let ipv6 = listed.chain(saved).any(|one| one.addr().is_ipv6())
            && std::path::Path::new("/proc/sys/net/ipv6").exists();
        [Family::V4].into_iter().chain(ipv6.then_some(Family::V6)).collect()
    }

    fn enable(&self) -> Result<(), KernelError> {
        for family in self.families() {
            if enable_forwarding(&self.netns, family)? {
                tracing::info!(?family, "enabled packet forwarding");
            }
        }
        Ok(())
    }

    /// Counts packets only while another program filters them, so other nodes pay nothing.
    fn check_firewall(&mut self) -> Result<(), KernelError> {
        let legacy = std::fs::read_to_string("/proc/net/ip_tables_names").unwrap_or_default();
        let suspects = firewall::suspects(&base_chains(&self.netns)?, &legacy);
        if suspects.is_empty() {
            self.detector = DropDetector::default();
            if self.counting {
                self.counters.remove()?;
            }
        } else {
            self.counters.sync(&firewall::table())?;
            self.detector.observe(Counts::of(&self.counters.counters()?), Instant::now());
        }
        self.counting = !suspects.is_empty();
        let failure = self.failure.borrow().clone();
        let conditions = vec![self.detector.condition(
            &suspects,
            self.could_manage,
            &self.cluster_ports,
            failure.as_deref(),
        )];
        self.client.node_status().set(NAME, NodeStatusPart { conditions, ..NodeStatusPart::default() });
        Ok(())
    }

    async fn serve(mut self) {
        let (firewall, failure, state_dir) =
            (self.managed.take(), self.failure.clone(), self.state_dir.clone());
        let manage = async {
            if let Some(firewall) = firewall {
                firewall.run(&failure).await;
            } else if let Err(error) = managed::remove(&state_dir).await {
                let error = format!("{error:#}");
                tracing::warn!(
                    error,
                    "failed to remove litek8s's chains from the host's firewall; they stay in force"
                );
            }
        };
        let filter = self.neighbours.take().map(|filter| filter.run(self.enabled_by_agent.subscribe()));
        tokio::join!(manage, OptionFuture::from(filter), self.poll());
    }

    async fn poll(mut self) {
        let mut node = self.client.node();
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut warned = [None, None];
        loop {
            tokio::select! {
                _ = ticks.tick() => warn_once(&mut warned[0], "check the host's firewall", self.check_firewall()),
                Ok(()) = node.changed() => {}
            }
            self.sysctls.iter_mut().for_each(Sysctls::apply);
            self.observe_switches();
            if self.enable {
                warn_once(&mut warned[1], "enable packet forwarding", self.enable());
            }
        }
    }
}

/// Logs a failure unless it is the same as the `last` one.
fn warn_once(last: &mut Option<String>, action: &str, result: Result<(), KernelError>) {
    let error = result.err().map(|error| format!("{:#}", anyhow::Error::from(error)));
    if let Some(error) = error.as_ref().filter(|error| last.as_ref() != Some(error)) {
        tracing::warn!(error, retry = true, "failed to {action}, retrying");
    }
    *last = error;
}

impl Component for Forwarding {
    fn name(&self) -> &'static str {
        NAME
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            shutdown.run_until_cancelled(self.serve()).await;
            Ok(())
        })
    }

    /// The sysctls stay: other programs may rely on them by now.
    async fn cleanup(options: &Options) -> anyhow::Result<()> {
        let remove = |table| Ok(TableWriter::open(&Netns::current()?, table)?.remove()?);
        report_all([
            managed::remove(&options.state_dir).await,
            remove(firewall::TABLE),
            remove(neighbours::TABLE),
            Checkpoint::new(&options.state_dir, switches::FILE).remove().map_err(Into::into),
        ])
    }
}
