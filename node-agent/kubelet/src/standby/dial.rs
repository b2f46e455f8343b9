//! The two requests between the nodes of a standby.
//!
//! | `GET` | from | answer |
//! | --- | --- | --- |
//! | `/rounds/GROUP?VOLUME=GENERATION&…` | the target that this node's assignment names | an upgrade to a link |
//! | `/standing/GROUP?VOLUME=GENERATION&…` | any node of the cluster | whether this node has taken over |

use anyhow::Context;
use http::header::{CONNECTION, UPGRADE};
use http::{Request, Response};
use hyper::body::Incoming;
use litek8s_protocol::local_path::standby::node::Assignment;

use super::link::PROTOCOL;
use crate::host::Host;
use crate::peer::Link;
use crate::standby_table::Group;

pub(super) const ROUNDS: &str = "rounds";
pub(super) const STANDING: &str = "standing";

/// Opens the target's end of a link.
pub(super) async fn connect(host: &Host, name: &str, group: &Group) -> anyhow::Result<Link> {
    let request = Request::get(uri(ROUNDS, name, &group.assignment));
    let request = request.header(CONNECTION, "upgrade").header(UPGRADE, PROTOCOL);
    Link::upgraded(send(host, group, request).await?).await
}

/// The body of the answer is a [`Answer`](super::standing::Answer).
pub(super) async fn ask_standing(
    host: &Host,
    name: &str,
    group: &Group,
) -> anyhow::Result<Response<Incoming>> {
    send(host, group, Request::get(uri(STANDING, name, &group.assignment))).await
}

async fn send(
    host: &Host,
    group: &Group,
    request: http::request::Builder,
) -> anyhow::Result<Response<Incoming>> {
    let key =
        host.standbys.key.get().context("this node has no key for standbys yet: see its agent's log")?;
    let peer = group.peer.as_ref().context("the other node has left the cluster, or its agent is too old")?;
    Ok(key.request(peer, request).await?)
}

pub(super) fn uri(operation: &str, group: &str, assignment: &Assignment) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(assignment.volumes.iter().map(|it| (&it.name, it.generation.to_string())));
    format!("/{operation}/{group}?{}", query.finish())
}
