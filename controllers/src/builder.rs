//! How a program starts the controllers. A new setting is a method of [`Builder`].

use std::net::IpAddr;

use litek8s_liveness::heartbeat::Heartbeat;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use crate::connect::{Handler, InProcess};
use crate::metrics::ControllerMetrics;
use crate::options::{ElectionOptions, Options, PolicyOptions, Settings};
use crate::run::{OfServer, Running, built_in, run_elected};

/// Controllers that are not running yet. The constructor says who makes sure that only one process runs each.
#[must_use]
pub struct Builder {
    mode: Mode,
    policy: Option<PolicyOptions>,
    server: OfServer,
    handler: Option<Handler>,
}

enum Mode {
    Replica(Options, ElectionOptions),
    InProcess(InProcess, Settings, ControllerMetrics),
}

impl Builder {
    /// `litek8s controllers`: they run whenever this process holds the Lease.
    pub fn replica(options: Options, election: ElectionOptions) -> Self {
        Self::new(Mode::Replica(options, election))
    }

    /// Inside an API server, during its term as leader. Each controller stands by while the holder of the Lease in
    /// `kube-system` runs it.
    pub fn in_process(access: InProcess, settings: Settings, metrics: ControllerMetrics) -> Self {
        Self::new(Mode::InProcess(access, settings, metrics))
    }

    fn new(mode: Mode) -> Self {
        Self { mode, policy: None, server: OfServer::default(), handler: None }
    }

    /// Switches the policy controller on or off. Inside an API server, off also removes the rules that nodes have;
    /// without this call they are left alone.
    pub fn policy(self, policy: PolicyOptions) -> Self {
        Self { policy: Some(policy), ..self }
    }

    /// Inside an API server, names the VIPs of the API itself. They are given to no Service.
    pub fn api_vips(mut self, addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        self.server.api_vips = addresses.into_iter().collect();
        self
    }

    /// Inside an API server, names the namespaces that are privileged without a label for Pod Security. `None`, the
    /// default, is all. The pods of others are no gateways unless `podNamespace` says so.
    pub fn privileged_namespaces(mut self, names: Option<Vec<String>>) -> Self {
        self.server.privileged = names;
        self
    }

    /// Inside an API server, takes the agents' heartbeats from it. Without this, agents write every renewal.
    pub fn heartbeats(mut self, heartbeats: broadcast::Sender<Heartbeat>) -> Self {
        self.server.heartbeats = Some(heartbeats);
        self
    }

    /// Inside an API server, passes requests to this function instead of connecting to the server's URL.
    pub fn handler(self, handler: Handler) -> Self {
        Self { handler: Some(handler), ..self }
    }

    /// Runs the controllers until `shutdown`.
    pub fn run(self, shutdown: CancellationToken) -> Running {
        let policy = self.policy.unwrap_or_default();
        match self.mode {
            Mode::Replica(options, election) => {
                Box::pin(run_elected(options, policy, election.node_name, shutdown))
            }
            Mode::InProcess(access, settings, metrics) => {
                built_in(access, self.handler, settings, self.policy, self.server, metrics, shutdown)
            }
        }
    }
}
