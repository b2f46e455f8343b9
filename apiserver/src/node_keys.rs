//! Binds the name of a node to the key of the machine that has it, in the ConfigMap `kube-system/litek8s-node.NAME`.
//!
//! The binding names the Node's uid, so deleting the Node is the one write that both frees the name and withdraws the
//! key. The binding then stays, and keeps the key out. A node that joined before there were bindings is bound when it
//! next connects.

mod binding;
mod decide;
mod prune;

use std::net::IpAddr;
use std::time::SystemTime;

use jiff::Timestamp;
use litek8s_machinery::status::{Reason, Status};
use litek8s_raft::Replica;
use litek8s_store::{GroupResource, Object, Outcome, Rejection, View};

pub(crate) use binding::{Keys, Name, Seen, key_id};
pub(crate) use decide::Applicant;
pub(crate) use prune::prune;

use crate::response::Failure;
use crate::storage::{newest, unproposed};
use binding::{Binding, Machine};

/// How often an update is tried while others update the same binding.
const ATTEMPTS: usize = 16;

/// Decides whether `applicant` gets a certificate for `name`, and binds the name if so.
///
/// # Errors
/// 401 without proof, or for a withdrawn key; 409 with the next step if the name is another machine's.
pub(crate) async fn admit(
    replica: &Replica,
    now: Timestamp,
    name: &str,
    applicant: &Applicant,
) -> Result<(), Failure> {
    let keys = Keys::of(name);
    let decide = |view: &View, binding: &mut Binding| {
        decide::decide(
            name,
            applicant,
            (keys.name(view), Machine::of(keys.node(view)), now.as_second()),
            binding,
        )?;
        check_not_terminating(&keys, view)
    };
    if !applicant.has_credentials() {
        // A stranger is refused without asking the leader.
        let view = replica.view();
        decide(&view, &mut Binding::read(keys.binding(&view)))?;
    }
    update(replica, now, &keys, decide).await
}

/// Lets `key` act as the node `name`, for which a CertificateSigningRequest was approved.
pub(crate) async fn grant(replica: &Replica, now: Timestamp, name: &str, key: &str) -> Result<(), Failure> {
    let keys = Keys::of(name);
    update(replica, now, &keys, |view, binding| {
        binding.add_key(key, keys.name(view), now.as_second());
        check_not_terminating(&keys, view)
    })
    .await
}

/// The name of a deleted Node is free only when its finalizers are gone.
fn check_not_terminating(keys: &Keys, view: &View) -> Result<(), Failure> {
    let Some(node) = keys.node(view).filter(|node| node.meta.is_terminating()) else { return Ok(()) };
    let (name, finalizers) = (&node.key.name, &node.meta.finalizers);
    let text = format!(
        "the Node {name} is being deleted: its name can be used again once its finalizers {finalizers:?} are \
         removed"
    );
    Err(Status::new(409, Reason::Conflict, text))
}

/// Whether `name` is an agent's. A bootstrap token does not suffice to take it.
pub(crate) fn is_of_agent(view: &View, name: &str) -> bool {
    let keys = Keys::of(name);
    let is_bound =
        matches!(keys.name(view), Name::Bound { .. }) && Binding::read(keys.binding(view)).details.keeps_key;
    is_bound || Machine::of(keys.node(view)).is_some_and(|machine| machine.has_agent())
}

/// Whether the holder of `name` has proven that it runs on a server's machine.
pub(crate) fn is_on_server(view: &View, name: &str) -> bool {
    Binding::read(Keys::of(name).binding(view)).details.on_server
}

/// Whether the holder of `name` may have had a server's files.
pub(crate) fn may_be_on_server(view: &View, name: &str) -> bool {
    let details = Binding::read(Keys::of(name).binding(view)).details;
    details.on_server || details.was_local
}

/// The address from which the holder of `name` has last connected.
pub(crate) fn source(view: &View, name: &str) -> Option<IpAddr> {
    Some(Binding::read(Keys::of(name).binding(view)).details.certificate?.from?.to_canonical())
}

/// Records that a node has connected with `key` and this certificate. A name that is not bound yet is bound to it.
pub(crate) async fn record(
    replica: &Replica,
    now: Timestamp,
    keys: &Keys,
    key: &str,
    seen: Seen,
) -> Result<(), Failure> {
    let was_local = seen.from.is_some_and(|from| is_local(from.to_canonical()));
    update(replica, now, keys, |view, binding| {
        let name = keys.name(view);
        if name == Name::Unbound {
            binding.add_key(key, name, now.as_second());
            // It joined before names were bound, when no token was recorded.
            binding.details.on_server = was_local;
        }
        if name != Name::Deleted && binding.key.as_deref() == Some(key) {
            binding.previous_key = None;
            binding.details.was_local |= was_local;
            // A node can have had its name before the server on its machine did.
            binding.details.on_server |=
                was_local && keys.node(view).is_some_and(|node| is_of_server(replica, &node.key.name));
            binding.node_uid = keys.node(view).map(|node| node.meta.uid.clone());
            // A connection with an earlier certificate may still be opened while the node changes to its new one.
            if binding.details.certificate.is_none_or(|known| known.epoch <= seen.epoch) {
                binding.details.certificate = Some(seen);
            }
        }
        Ok(())
    })
    .await
}

/// Makes sure that the deletion of `object`, if it is a Node, withdraws its machine's key, even one that no server has
/// seen yet. If the deletion then fails, this has changed nothing for the machine.
pub(crate) async fn prepare_deletion(
    replica: &Replica,
    now: Timestamp,
    object: &Object,
) -> Result<(), Failure> {
    if !object.key.resource.group.is_empty() || &*object.key.resource.resource != "nodes" {
        return Ok(());
    }
    let keys = Keys::of(&object.key.name);
    update(replica, now, &keys, |view, binding| {
        let node = keys.node(view).filter(|node| node.meta.uid == object.meta.uid);
        let has_machine = match keys.name(view) {
            Name::Bound { .. } => node.is_some(),
            Name::Unbound => Machine::of(node).is_some(),
            Name::Deleted => false,
        };
        if has_machine {
            binding.node_uid = Some(object.meta.uid.clone());
        }
        Ok(())
    })
    .await
}

/// The Nodes that have a machine, each with the epoch and the end of the certificate that it last connected with.
pub(crate) fn certificates(view: &View) -> Vec<(String, Option<(u32, SystemTime)>)> {
    let of = |node: &std::sync::Arc<Object>| {
        let keys = Keys::of(&node.key.name);
        let seen = match keys.name(view) {
            Name::Bound { .. } => Binding::read(keys.binding(view)).details.certificate,
            Name::Unbound => Machine::of(Some(node)).map(|_| None)?,
            Name::Deleted => return None,
        };
        let seen = seen
            .and_then(|seen| Some((seen.epoch, jiff::Timestamp::from_second(seen.not_after).ok()?.into())));
        Some((node.key.name.to_string(), seen))
    };
    view.list(&GroupResource::new("", "nodes"), None).filter_map(of).collect()
}

/// Whether `name` is a server's. No source address shows that a client is on its machine: a proxy there has the same.
pub(crate) fn is_of_server(replica: &Replica, name: &str) -> bool {
    replica.members().iter().any(|member| member.name == name && !member.witness)
}

/// Whether this machine has the address: only to such a one does it send from the same. No packet is sent.
fn is_local(address: IpAddr) -> bool {
    let any: IpAddr = if address.is_ipv4() { [0_u8; 4].into() } else { [0_u8; 16].into() };
    let socket = std::net::UdpSocket::bind((any, 0));
    let from = socket.and_then(|socket| socket.connect((address, 1)).and_then(|()| socket.local_addr()));
    address.is_loopback() || from.is_ok_and(|from| from.ip() == address)
}

/// Applies `change` to the newest binding, again after a conflict. Does nothing while names are not bound.
async fn update(
    replica: &Replica,
    now: Timestamp,
    keys: &Keys,
    change: impl Fn(&View, &mut Binding) -> Result<(), Failure>,
) -> Result<(), Failure> {
    for _ in 0..ATTEMPTS {
        let view = newest(replica).await?;
        let before = Binding::read(keys.binding(&view));
        let mut after = before.clone();
        change(&view, &mut after)?;
        if after == before {
            return Ok(());
        }
        match replica.propose(after.write(keys, &view, now), None).await.map_err(unproposed)? {
            Outcome::Rejected(
                Rejection::AlreadyExists | Rejection::RevisionMismatch { .. } | Rejection::NotFound,
            ) => {}
            Outcome::Rejected(other) => return Err(Status::internal(other)),
            Outcome::Created(_) | Outcome::Updated(_) | Outcome::Deleted(_) | Outcome::Batch(_) => {
                return Ok(());
            }
        }
    }
    Err(Status::service_unavailable(
        "the key of this node was changed by other requests at the same time: try again",
    )
    .retry_after(1))
}
