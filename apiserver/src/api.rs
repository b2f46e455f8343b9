//! The state that all request handlers share. `run` builds it once; its parts update themselves.
//!
//! The table of resources and the trait of strategies are in this module because the three refer to each other: the
//! `Api` has the registry, each resource has a strategy, and a strategy's context has the `Api`.

mod admission;
pub(crate) mod discovery;
pub(crate) mod heartbeats;
pub(crate) mod monitoring;
pub mod registry;
pub(crate) mod route;
pub(crate) mod strategy;

use std::sync::{Arc, OnceLock};

use ipnet::IpNet;
use litek8s_cluster::encryption::Encryption;
use litek8s_cluster::live::Live;
use litek8s_cluster::shared::Shared;
use litek8s_liveness::heartbeat::Heartbeat;
use litek8s_raft::Replica;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use crate::admission::Admission;
use crate::api::registry::Registry;
use crate::authentication::{OpenStreams, PeerCertificate};
use crate::authorization::Authorizer;
use crate::backends::{Aggregation, Backends};
use crate::egress::Dialer;
use crate::egress::agents::Streams;
use crate::metrics::ApiMetrics;
use crate::node_stats::Summaries;
use crate::options::{ControllerOptions, Hardening};
use crate::response::Failure;
use crate::service_account::Issuer;

/// The wall clock; tests provide their own.
pub trait Clock: Send + Sync + 'static {
    /// The current time.
    fn now(&self) -> jiff::Timestamp;
}

/// The system clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> jiff::Timestamp {
        jiff::Timestamp::now()
    }
}

/// The parts of the server.
pub struct Api {
    /// The replicated store.
    pub replica: Replica,
    /// The resources that this server serves.
    pub registry: Registry,
    /// Node authorization and RBAC.
    pub authorizer: Authorizer,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Issues and verifies ServiceAccount tokens.
    pub issuer: Arc<Issuer>,
    /// Verifies the ID tokens of other issuers.
    pub(crate) oidc: litek8s_oidc::Authenticator,
    /// The cluster's CA certificate (PEM) when the server started.
    pub ca: Arc<str>,
    /// The CAs that are trusted now, and the revocations.
    pub(crate) pki: Arc<crate::authority::Pki>,
    /// The ranges for the cluster IPs of Services, the preferred address family first.
    pub service_cidrs: Vec<IpNet>,
    /// The ranges for the pod CIDRs of nodes, the preferred address family first.
    pub cluster_cidrs: Vec<IpNet>,
    /// The largest object that can be stored, in bytes of JSON.
    pub max_object: usize,
    /// Compiled policies, and clients for webhooks.
    pub admission: Admission,
    /// API groups that aggregated API servers provide.
    pub aggregation: Aggregation,
    /// The metrics of the API.
    pub metrics: ApiMetrics,
    /// The servers of the cluster and their state.
    pub servers: Live,
    /// The paths of the files that all servers share and that a joining server receives.
    pub shared: Shared,
    /// The encryption of this server's files; `None` only in tests that open a replica by themselves.
    pub(crate) encryption: Option<Encryption>,
    /// The connections of node agents, which carry the streams of pods (`exec`, logs, port forwarding).
    pub streams: Streams,
    /// Connects to webhooks and aggregated servers.
    pub(crate) dialer: Dialer,
    /// What nodes recently said about their use of CPU and memory.
    pub(crate) summaries: Summaries,
    /// The agents' heartbeats, while this server leads.
    pub(crate) heartbeats: heartbeats::Heartbeats,
    /// The collector of metrics, if the program has one.
    pub(crate) monitoring: OnceLock<Arc<dyn monitoring::Handler>>,
    /// The settings of the built-in controllers.
    pub(crate) controllers: ControllerOptions,
    /// The restrictions that the operator has chosen.
    pub(crate) hardening: Hardening,
    /// The discovery and OpenAPI documents of the registry and the aggregated servers together.
    pub(crate) discovery: discovery::Discovery,
    /// The connections to close when their certificates are withdrawn.
    pub(crate) open_streams: OpenStreams,
    /// The handlers that the filters pass requests on to.
    pub(crate) routes: route::Routes,
    /// Cancelled when the server drains; watches and other streams then end.
    pub shutdown: CancellationToken,
}

impl Api {
    /// The agents' heartbeats, for the controllers of VIPs and gateways in this process. While it has no receiver,
    /// agents write every renewal of their Leases.
    pub fn heartbeats(&self) -> broadcast::Sender<Heartbeat> {
        self.heartbeats.to_controllers.clone()
    }

    /// The key with which the node in this process encrypts the Secrets that it saves.
    pub fn node_key(&self) -> tokio::sync::watch::Receiver<Option<[u8; 32]>> {
        self.encryption.as_ref().map_or_else(|| tokio::sync::watch::channel(None).1, Encryption::node_key)
    }

    /// The namespaces in which Pod Security allows any pod although they have no label; `None` if that is all of them.
    pub fn privileged_namespaces(&self) -> Option<Vec<String>> {
        self.hardening.admission.pod_security.privileged_namespaces().map(<[String]>::to_vec)
    }

    /// The backends of all APIServices that name a Service.
    pub(crate) fn backends(&self) -> Arc<Backends> {
        self.aggregation.backends(&self.replica, &self.dialer)
    }

    /// 401 if the cluster has withdrawn the client certificate of a connection.
    pub(crate) async fn check_certificate(&self, peer: &Arc<PeerCertificate>) -> Result<(), Failure> {
        peer.check(&self.pki.trust(), &self.replica, self.clock.now(), &self.shutdown).await
    }
}
