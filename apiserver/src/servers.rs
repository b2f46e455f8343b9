//! The server's part in the cluster of servers: its routes for joining and removing members, and the tasks that keep
//! Lease, membership and records. The protocols and formats are in [`litek8s_cluster`].
//!
//! ```text
//! joining server ── POST, PUT /v1-litek8s/servers ──► any server ──► the object of wanted members ──► leader ──► Raft
//! server ── Raft port, TLS with certificates of servers ──► server
//! ```

mod admit;
mod api_vip;
mod converge;
mod flags;
mod live;
mod mesh;
mod moving;
mod paths;
mod publish;
pub(crate) mod ranges;
mod records;
mod removal;
mod replacement;
mod schedule;
mod seek;
mod witness_renewal;

use litek8s_cluster::live::{mesh_addresses, publishable};
use litek8s_cluster::succession::{self, former, member_id};
use serde_json::{Value, json};

pub(crate) use admit::{handles, remove, serve};
pub(crate) use api_vip::report_api_vips;
pub(crate) use converge::converge;
pub(crate) use flags::record_flags;
pub use litek8s_cluster::live::Live;
pub use litek8s_cluster::protocol::SERVERS_PATH;
pub use litek8s_cluster::shared::Shared;
pub use litek8s_cluster::{encryption, recover, reset, snapshot, witness};
pub(crate) use live::{hand_over, keep, leave};
pub(crate) use moving::follow_address;
pub(crate) use publish::publish;
pub(crate) use records::{Pending, keep_records};
pub(crate) use schedule::{Schedule, take_snapshots};
pub(crate) use seek::seek;
pub(crate) use witness_renewal::renew_witness;

use crate::api::Api;
use crate::authentication::PeerCertificate;

/// The answer of [`SERVERS_PATH`]. It needs no quorum.
///
/// Everybody gets the URLs of the live servers, and the opaque IDs of the cluster, of former clusters that it replaced,
/// and of this member. A client with a certificate of the cluster also gets the servers' names, the address of this
/// server's Raft port, and addresses in the mesh: `meshUrls` lead to the servers behind NAT, and at the `lookupUrls`,
/// nodes can ask for this document after the servers' addresses have changed.
pub(crate) fn document(api: &Api, peer: Option<&PeerCertificate>) -> Value {
    let (view, now) = (api.replica.view(), api.clock.now());
    let servers = api.servers.now(&view, now);
    let cluster = api.replica.status().cluster;
    let former: Vec<String> = former(&view, cluster).into_keys().map(succession::text).collect();
    let addresses = publishable(servers.iter().map(|server| server.address));
    let urls = addresses.iter().map(|address| json!({"url": format!("https://{address}")}));
    let mut document = json!({
        "servers": urls.collect::<Vec<_>>(),
        "cluster": succession::text(cluster),
        "former": former,
        "member": member_id(&api.replica),
    });
    // A member that is joining, or that a recovery has left out, is on no roster and must still find the Raft port.
    let is_known = |peer: &PeerCertificate| {
        peer.user(now.as_second()).is_ok()
            && (peer.is_of_member() || !peer.is_withdrawn(&api.pki.trust(), &api.replica, &view))
    };
    if !peer.is_some_and(is_known) {
        return document;
    }
    for (index, server) in servers.iter().enumerate() {
        document["servers"][index]["name"] = json!(server.name);
    }
    let mesh_urls: Vec<String> =
        mesh_addresses(&view).values().map(|address| format!("https://{address}")).collect();
    document["meshUrls"] = json!(mesh_urls);
    document["lookupUrls"] = json!(mesh::lookup_urls(&view, &servers));
    document["raftAddress"] = json!(api.servers.current_raft_address());
    document
}
