//! Starts the enabled controllers and stops them in order: as a process of their own (`litek8s controllers`), inside
//! the API server, or with a client of the caller's.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context, ensure};
use futures::future::{BoxFuture, try_join_all};
use litek8s_daemon::metrics::Metrics;
use litek8s_daemon::serve::{self, Readiness};
use litek8s_liveness::heartbeat::Heartbeat;
use tokio::sync::{broadcast, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::connect::{self, Handler, InProcess};
use crate::gateway::GatewayController;
use crate::install;
use crate::kind::{Kind, Kinds};
use crate::lease::{self, Election, Share, Standby};
use crate::mesh::MeshController;
use crate::metrics::ControllerMetrics;
use crate::options::{Options, PolicyOptions, Settings};
use crate::policy::{self, PolicyController};
use crate::runtime::{self, AgentLeases, Watches};
use crate::vip::VipController;
use crate::writes::{self, Tenure};

pub(crate) type Running = BoxFuture<'static, anyhow::Result<()>>;

/// What only an API server gives to its controllers.
#[derive(Default)]
pub(crate) struct OfServer {
    pub(crate) api_vips: BTreeSet<IpAddr>,
    pub(crate) privileged: Option<Vec<String>>,
    pub(crate) heartbeats: Option<broadcast::Sender<Heartbeat>>,
}

pub(crate) async fn run_elected(
    options: Options,
    policy: PolicyOptions,
    node: Option<String>,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let settings = options.settings();
    let kinds = enabled(&settings, policy.policy);
    ensure!(
        !kinds.is_empty(),
        "--vips, --gateways, --mesh and --policy are all false: nothing is left to do"
    );
    let (registry, readiness) = (Metrics::default(), Readiness::new("the Lease has not been read yet"));
    let metrics = ControllerMetrics::new(&registry);
    let client = connect::from_kubeconfig(options.kubeconfig.as_deref(), &metrics.requests).await?;
    if let Some(address) = options.listen {
        let listener = serve::listen(address).await?;
        tokio::spawn(serve::serve(listener, registry, readiness.clone(), shutdown.clone()));
    }
    let namespace = lease::namespace(&client, &options.namespace, &readiness);
    let Some(namespace) = shutdown.run_until_cancelled(namespace).await else { return Ok(()) };
    let tenure = Tenure::new();
    let watches = Watches::new(writes::limited(client.clone(), Some(tenure.clone())));
    let standby = Standby::subscribe(&watches, namespace, &settings.agent_namespace);
    let election =
        Election::new(client, namespace, lease::identity(node.as_deref(), &kinds), tenure, readiness);
    let suite = Suite {
        watches,
        settings,
        enforces: policy.policy,
        api_vips: BTreeSet::new(),
        privileged: None,
        metrics,
    };
    election.lead(&standby, shutdown, |term| suite.clone().lead(kinds.clone(), term)).await
}

pub(crate) fn built_in(
    access: InProcess,
    handler: Option<Handler>,
    settings: Settings,
    policy: Option<PolicyOptions>,
    OfServer { api_vips, privileged, heartbeats }: OfServer,
    metrics: ControllerMetrics,
    shutdown: CancellationToken,
) -> Running {
    Box::pin(async move {
        let client = match handler {
            Some(handler) => connect::direct(handler, &access.token, &metrics.requests)?,
            None => connect::in_process(&access, &metrics.requests)?,
        };
        let watches = Watches::new(writes::limited(client, None));
        let enforces = policy.is_some_and(|options| options.policy);
        let suite = Suite { watches, settings, enforces, api_vips, privileged, metrics };
        let (sender, share) = watch::channel(Share::default());
        // A task of its own, like a watch: a long decision must not delay them.
        let _heartbeats = heartbeats.map(|server| {
            let agents = AgentLeases::subscribe(&suite.watches, &suite.settings.agent_namespace, |_, _| {});
            AbortOnDropHandle::new(tokio::spawn(lease::receive_heartbeats(server, agents, share.clone())))
        });
        let kinds = enabled(&suite.settings, policy.is_some());
        let work = async {
            if !suite.install(&shutdown).await? {
                return Ok(());
            }
            let mut all = Vec::new();
            for &kind in &kinds {
                let suite = suite.clone();
                all.push(while_shared(kind, share.clone(), &shutdown, move |stop| {
                    suite.clone().run(kind, stop)
                }));
            }
            try_join_all(all).await.map(drop)
        };
        let report = async {
            let mut share = share.clone();
            while share.changed().await.is_ok() {
                suite.metrics.leading.set(i64::from(share.borrow().holds_lease));
            }
        };
        let follow = lease::follow(&suite.watches, &suite.settings.agent_namespace, &sender);
        let result = tokio::select! {
            result = work => result,
            (never, ()) = futures::future::join(follow, report) => match never {},
        };
        suite.metrics.leading.set(0);
        result
    })
}

/// Runs a built-in controller whenever no other process does, until `shutdown`.
async fn while_shared(
    kind: Kind,
    mut share: watch::Receiver<Share>,
    shutdown: &CancellationToken,
    start: impl Fn(CancellationToken) -> Running,
) -> anyhow::Result<()> {
    loop {
        wait_for(&mut share, kind, true, shutdown).await;
        if shutdown.is_cancelled() {
            return Ok(());
        }
        let stop = shutdown.child_token();
        let lost = async {
            wait_for(&mut share, kind, false, shutdown).await;
            stop.cancel();
            anyhow::Ok(())
        };
        tokio::try_join!(start(stop.clone()), lost)?;
    }
}

/// Returns once the controller is ours or is not, as `is_ours` says, or after `shutdown`.
async fn wait_for(
    share: &mut watch::Receiver<Share>,
    kind: Kind,
    is_ours: bool,
    shutdown: &CancellationToken,
) {
    while !shutdown.is_cancelled() && share.borrow_and_update().kinds.contains(&kind) != is_ours {
        if let Some(Err(_)) = shutdown.run_until_cancelled(share.changed()).await {
            shutdown.cancelled().await;
        }
    }
}

fn enabled(settings: &Settings, policy: bool) -> Kinds {
    let is_enabled = |kind: &Kind| match kind {
        Kind::Vips => settings.vips,
        Kind::Gateways => settings.gateways,
        Kind::Mesh => settings.mesh,
        Kind::Policy => policy,
    };
    Kind::ALL.into_iter().filter(is_enabled).collect()
}

/// What the controllers of one process share.
#[derive(Clone)]
struct Suite {
    watches: Watches,
    settings: Settings,
    /// Whether the policy controller, if it runs, compiles policies.
    enforces: bool,
    api_vips: BTreeSet<IpAddr>,
    privileged: Option<Vec<String>>,
    metrics: ControllerMetrics,
}

impl Suite {
    /// Runs these controllers until `shutdown`, or until one fails.
    fn lead(self, kinds: Kinds, shutdown: CancellationToken) -> Running {
        Box::pin(async move {
            self.metrics.leading.set(1);
            let work = async {
                if self.install(&shutdown).await? {
                    let all: Vec<Running> =
                        kinds.iter().map(|&kind| self.clone().run(kind, shutdown.clone())).collect();
                    try_join_all(all).await?;
                }
                Ok(())
            };
            let result = work.await;
            self.metrics.leading.set(0);
            result
        })
    }

    /// Installs the definitions of VIPs and gateways. Returns false after `shutdown`.
    async fn install(&self, shutdown: &CancellationToken) -> anyhow::Result<bool> {
        let client = self.watches.client();
        let installed = shutdown.run_until_cancelled(install::definitions(&client, &self.settings)).await;
        Ok(installed.transpose()?.is_some())
    }

    /// Runs one controller until `stop`.
    fn run(self, kind: Kind, stop: CancellationToken) -> Running {
        let Self { watches, settings, enforces, api_vips, privileged, metrics } = self;
        Box::pin(async move {
            match kind {
                Kind::Vips => {
                    runtime::run(VipController::new(&watches, &settings, api_vips, metrics.vips), stop).await
                }
                Kind::Gateways => {
                    runtime::run(
                        GatewayController::new(&watches, &settings, privileged, metrics.gateways),
                        stop,
                    )
                    .await;
                }
                Kind::Mesh => {
                    runtime::run(MeshController::new(&watches, &settings, metrics.mesh), stop).await
                }
                Kind::Policy => {
                    let client = watches.client();
                    let mode = stop.run_until_cancelled(policy::install(&client, &settings, enforces)).await;
                    let Some(mode) = mode.transpose().context("the policy controller")?.flatten() else {
                        return Ok(());
                    };
                    // A task of its own: pods wait for it, and a decision of another controller may take long.
                    let controller = PolicyController::new(&watches, &settings, mode, metrics.policy);
                    AbortOnDropHandle::new(tokio::spawn(runtime::run(controller, stop))).await?;
                }
            }
            Ok(())
        })
    }
}
