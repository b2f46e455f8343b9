//! The background tasks of every server, whether it leads or not.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_cluster::encryption;
use litek8s_daemon::servers::ServersFile;
use litek8s_daemon::tls::ServingCertificate;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::identities::Identities;
use super::leader::supervised;
use crate::api::Api;
use crate::servers::Schedule;
use crate::{aggregation, extensions, servers};

/// What these tasks need.
#[derive(Clone)]
pub(super) struct Upkeep {
    pub(super) api: Arc<Api>,
    /// The file that records the addresses of the other servers.
    pub(super) known: ServersFile,
    /// The URL of a server to ask for the others, if no leader can be reached.
    pub(super) url: Option<String>,
    /// Whether the server has found its address by itself, and so follows when that changes.
    pub(super) follows_address: bool,
    /// The flags that the server was given.
    pub(super) flags: Vec<String>,
    pub(super) schedule: Option<Schedule>,
    pub(super) identities: Arc<Identities>,
    pub(super) serving: Arc<ServingCertificate>,
    pub(super) for_servers: Arc<ServingCertificate>,
    pub(super) pending: Arc<tokio::sync::Mutex<servers::Pending>>,
    pub(super) stop: CancellationToken,
}

/// A task that runs as long as the server.
type Part = fn(Upkeep) -> BoxFuture<'static, ()>;

/// The tasks, with their names in the logs.
const PARTS: &[(&str, Part)] =
    &[
        ("lease", |u| Box::pin(servers::keep(u.api, u.known, u.stop))),
        ("address", |u| match u.follows_address {
            true => Box::pin(servers::follow_address(u.api, u.known, u.stop)),
            false => Box::pin(u.stop.cancelled_owned()),
        }),
        ("records", |u| Box::pin(servers::keep_records(u.api, u.pending, u.stop))),
        ("flags", |u| Box::pin(servers::record_flags(u.api, u.flags, u.stop))),
        ("api-vip", |u| Box::pin(servers::report_api_vips(u.api, u.stop))),
        ("definitions", |u| Box::pin(extensions::follow(u.api, u.stop))),
        ("aggregated-apis", |u| Box::pin(aggregation::learn(u.api, u.stop))),
        ("front-proxy", |u| Box::pin(aggregation::renew(u.api, u.stop))),
        ("pki", |u| Box::pin(crate::pki::follow(u.api, u.stop))),
        ("token-receipts", |u| Box::pin(crate::revocation::store_receipts(u.api, u.stop))),
        ("node-keys", |u| Box::pin(crate::join::prune_bindings(u.api, u.stop))),
        ("reclaim", |u| Box::pin(super::reclaim::run(u.api, u.stop))),
        ("certificates", |u| Box::pin(u.identities.renew(u.serving, u.for_servers, u.stop))),
        ("encryption", |u| match u.api.encryption.clone() {
            Some(keys) => Box::pin(async move {
                encryption::follow(&keys, &u.api.replica, || u.api.clock.now(), u.stop).await
            }),
            None => Box::pin(u.stop.cancelled_owned()),
        }),
        ("other-servers", |u| match u.url {
            Some(url) => Box::pin(servers::seek(u.api, url, u.stop)),
            None => Box::pin(u.stop.cancelled_owned()),
        }),
        ("snapshots", |u| match u.schedule {
            Some(schedule) => Box::pin(servers::take_snapshots(u.api, Some(schedule), u.stop)),
            None => Box::pin(u.stop.cancelled_owned()),
        }),
    ];

impl Upkeep {
    /// Starts all tasks. One that panics is restarted.
    pub(super) fn begin(self, tasks: &TaskTracker) {
        for &(name, part) in PARTS {
            let (upkeep, stop) = (self.clone(), self.stop.clone());
            tasks.spawn(supervised(name, stop, move || part(upkeep.clone()).map(Ok)));
        }
    }
}
