//! The API servers of the cluster: which are alive, which are members of the Raft cluster, how a server joins, and how
//! they communicate.
//!
//! ```text
//! joining server ── POST, PUT /v1-litek8s/servers ──► any server ──► the object of wanted members ──► leader ──► Raft
//! server ── Raft port, TLS with certificates of servers ──► server
//! ```

mod admit;
mod backup;
mod clocks;
mod cluster_key;
pub mod command;
mod converge;
pub mod encryption;
pub(crate) mod features;
mod joining;
mod last_start;
mod lease;
mod links;
mod listener;
mod live;
mod membership;
mod nodes;
mod outward;
mod passphrase;
mod publish;
mod raft_port;
pub(crate) mod record;
mod records;
pub mod recover;
mod schedule;
mod seek;
pub(crate) mod settings;
mod shared;
pub mod snapshot;
mod succession;
mod tls;
mod wire;
pub mod witness;

use litek8s_store::{Command, Object, ObjectKey, Precondition};
use serde_json::{Value, json};

pub(crate) use admit::{MEMBERS, handles, serve};
pub(crate) use clocks::clocks_of_others;
pub(crate) use cluster_key::ClusterKey;
pub(crate) use converge::converge;
pub(crate) use encryption::Encryption;
pub(crate) use joining::{Application, Joining, member_at, told};
pub(crate) use last_start::LastStart;
pub(crate) use lease::Server;
pub(crate) use lease::is_essential;
pub use live::Live;
pub(crate) use live::{hand_over, keep, leave};
pub(crate) use nodes::label_nodes;
pub(crate) use outward::{NETWORK, outward_address};
pub(crate) use publish::publish;
pub(crate) use raft_port::RaftPort;
pub(crate) use records::{Pending, keep_records};
pub(crate) use schedule::{Schedule, take_snapshots};
pub(crate) use seek::seek;
pub use shared::Shared;
pub(crate) use shared::{AGENT_TOKEN, SERVER_TOKEN};
pub(crate) use succession::former;
pub(crate) use tls::{PeerTls, SERVERS, WITNESSES, leaf};

use crate::api::Api;

/// The path of the list of servers, which agents and load balancers keep.
pub const SERVERS_PATH: &str = "/v1-litek8s/servers";

/// The answer of [`SERVERS_PATH`]: the names and URLs of all live servers, the address of this server's Raft port, the
/// id of the cluster, those of former clusters that it replaced, and that of this member.
pub(crate) fn document(api: &Api) -> Value {
    let servers = api.servers.now(&api.replica.view(), api.clock.now());
    let servers: Vec<Value> = servers
        .into_iter()
        .map(|server| json!({"name": server.name, "url": format!("https://{}", server.address)}))
        .collect();
    let cluster = api.replica.status().cluster;
    let former = former(&api.replica.view(), cluster);
    let former: Vec<String> = former.into_keys().map(succession::text).collect();
    json!({
        "servers": servers,
        "raftAddress": api.servers.raft_address(),
        "cluster": succession::text(cluster),
        "former": former,
        "member": member_id(&api.replica),
    })
}

/// What tells a member from every other of any cluster, and from none of its copies.
pub(crate) fn member_id(replica: &litek8s_raft::Replica) -> String {
    let status = replica.status();
    format!("{}/{}", succession::text(status.cluster), status.node)
}

/// The command that replaces the object `found`, or creates it if there is none.
fn put(found: Option<&Object>, key: ObjectKey, object: &Value) -> Command {
    let object = object.to_string().into();
    match found {
        Some(found) => {
            let precondition = Precondition::at(found.revision);
            Command::Update { key, object, precondition, claims: found.claims.to_vec() }
        }
        None => Command::Create { key, object, claims: Vec::new() },
    }
}
