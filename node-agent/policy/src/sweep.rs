//! Applies changed rules to the connections that are already open.
//!
//! A forbidden connection gets a bit in its conntrack mark, and the table refuses its packets in both directions. Its
//! entry is not deleted: the server's next packet would then begin a connection the other way round, which may be allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use litek8s_crds::policy::Port;
use litek8s_kernel::{Connection, Conntrack, KernelError, Netns, Review};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::Lookups;
use crate::compile::REVOKED;
use crate::view::{Dialled, Flow, View, numbered_protocol};

/// How long a packet that met the old table may take until conntrack lists its connection.
pub(crate) const SETTLE: Duration = Duration::from_millis(20);
/// The pause after a sweep, which reads the whole conntrack table. Changes during it share the next one.
const PAUSE: Duration = Duration::from_millis(250);
const RETRY: Duration = Duration::from_secs(2);

/// Sweeps whenever `due` is notified; never returns. `lookups` must get each view before the kernel does.
pub(crate) async fn run(netns: Arc<Netns>, lookups: Lookups, due: Arc<Notify>, revoked: Counter) {
    let conntrack = Arc::new(Conntrack::default());
    loop {
        due.notified().await;
        sleep(SETTLE).await;
        let (conntrack, netns, lookups) = (conntrack.clone(), netns.clone(), lookups.clone());
        let swept =
            spawn_blocking(move || sweep(&conntrack, &netns, || lookups.views().borrow().clone(), &lookups))
                .await;
        match swept.map_err(anyhow::Error::from).and_then(|swept| Ok(swept?)) {
            Ok(count) => {
                revoked.inc_by(count);
                sleep(PAUSE).await;
            }
            Err(error) => {
                tracing::warn!(%error, retry = true, "failed to end forbidden connections, retrying");
                due.notify_one();
                sleep(RETRY).await;
            }
        }
    }
}

/// Marks the forbidden connections and unmarks the others. Returns how many it has marked.
pub(crate) fn sweep(
    conntrack: &Conntrack,
    netns: &Netns,
    newest: impl Fn() -> Arc<View>,
    lookups: &Lookups,
) -> Result<u64, KernelError> {
    let (view, mut allowed, mut marked) = (newest(), BTreeMap::new(), 0);
    conntrack.review(netns, |connection| {
        let flow = flow(connection);
        let is_subject = view.subjects.contains_key(&flow.client) || view.subjects.contains_key(&flow.server);
        let is_exempt = !is_subject || connection.from_node || connection.related;
        let allows = |view: &View| view.allows_dialled(flow, &dialled(connection, view, lookups));
        // A connection may be younger than `view`, and allowed by rules that came meanwhile.
        let is_forbidden = !(is_exempt
            || *allowed.entry((flow, connection.destination)).or_insert_with(|| allows(&view))
            || allows(&newest()));
        if is_forbidden == (connection.mark & REVOKED != 0) {
            return Review::Keep;
        }
        marked += u64::from(is_forbidden);
        Review::Mark { mask: REVOKED, value: if is_forbidden { REVOKED } else { 0 } }
    })?;
    Ok(marked)
}

fn flow(connection: &Connection) -> Flow {
    Flow {
        client: connection.client,
        server: connection.server.ip(),
        port: port(connection, connection.server),
    }
}

fn dialled(connection: &Connection, view: &View, lookups: &Lookups) -> Dialled {
    let (address, mut domain_sets) = (connection.destination.ip(), BTreeSet::new());
    if let Some(pod) = view.subjects.get(&connection.client).filter(|pod| !pod.domain_sets.is_empty()) {
        let names: Vec<_> =
            lookups.book().pods.names(&pod.uid, address).map(|(name, _)| name.clone()).collect();
        domain_sets
            .extend(pod.domain_sets.iter().filter(|set| names.iter().any(|name| view.lists(**set, name))));
    }
    Dialled { address, port: port(connection, connection.destination), domain_sets }
}

fn port(connection: &Connection, end: SocketAddr) -> Option<Port> {
    numbered_protocol(connection.protocol).map(|protocol| Port { protocol, number: end.port() })
}
