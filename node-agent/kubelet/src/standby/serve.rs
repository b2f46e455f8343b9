//! Answers the [requests](super::dial) of other nodes, and decides who may make them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use http::header::UPGRADE;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use kube::ResourceExt;
use litek8s_daemon::connections::Slot;

use super::dial::{ROUNDS, STANDING};
use super::link::PROTOCOL;
use super::standing;
use crate::host::Host;
use crate::peer::{self, CERTIFICATE, is_same_certificate};
use crate::standby_table::{Generations, Group, Sent};
use crate::streams::{Body, Document, Refusal};

/// How long a target waits for the source's watch to bring the same assignment.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// Answers a request whose client has shown the certificate `client`. A connection that becomes a link no longer counts towards
/// the port's limits, because each group has only one.
pub(crate) async fn answer(
    host: &Host,
    request: Request<Incoming>,
    client: &[u8],
    slot: &Slot,
) -> Result<Response<Body>, Refusal> {
    if !is_of_a_node(host, client) {
        let reason = "the certificate is not that of a node";
        slot.report_refusal(reason);
        return Err(Refusal::new(StatusCode::UNAUTHORIZED, reason));
    }
    let uri = request.uri().clone();
    let parsed = parse(uri.path(), uri.query().unwrap_or_default());
    let (operation, name, generations) = parsed.ok_or_else(|| Refusal::no_such_path(uri.path()))?;
    if operation == STANDING {
        let answer = standing::answer(host, name, generations).await;
        let body = answer.and_then(|answer| Ok(serde_json::to_vec(&answer)?));
        let body =
            body.map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
        return Ok(Document { content_type: "application/json", body: body.into() }.into());
    }
    if operation != ROUNDS || request.headers().get(UPGRADE).is_none_or(|it| it != PROTOCOL) {
        return Err(Refusal::new(StatusCode::BAD_REQUEST, "the two agents need the same release of litek8s"));
    }
    let mut sources = host.standbys.sent.subscribe();
    let admitted = |all: &BTreeMap<String, Sent>| {
        all.get(name).filter(|sent| admits(&sent.group, client, &generations)).map(|sent| sent.links.clone())
    };
    let arrival = async { admitted(&*sources.wait_for(|all| admitted(all).is_some()).await.ok()?) };
    let links = tokio::time::timeout(ASSIGNMENT_TIMEOUT, arrival).await.ok().flatten().ok_or_else(|| {
        Refusal::new(
            StatusCode::FORBIDDEN,
            "the node has not received this standby's assignment from a server",
        )
    })?;
    Ok(peer::upgrade(request, PROTOCOL, move |link| {
        links.try_send(link).map_err(|_| anyhow!("the standby's earlier link has not ended"))
    }))
}

/// Names end up in paths, so each must be one that the API allows.
fn parse<'a>(path: &'a str, query: &str) -> Option<(&'a str, &'a str, Generations)> {
    let is_name = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
    };
    let (operation, group) = path.strip_prefix('/')?.split_once('/').filter(|(_, group)| is_name(group))?;
    let generations = form_urlencoded::parse(query.as_bytes())
        .map(|(volume, number)| is_name(&volume).then(|| volume.into_owned()).zip(number.parse().ok()));
    Some((operation, group, generations.collect::<Option<_>>()?))
}

/// Whether `client` is the group's target, and means the same volumes.
fn admits(group: &Group, client: &[u8], generations: &Generations) -> bool {
    group.generations() == *generations
        && group.peer.as_ref().is_some_and(|peer| is_same_certificate(&peer.certificate, client))
}

/// Without a server, only the nodes of the saved assignments are known.
fn is_of_a_node(host: &Host, client: &[u8]) -> bool {
    let is_peer = |group: &Group| {
        group.peer.as_ref().is_some_and(|peer| is_same_certificate(&peer.certificate, client))
    };
    if host.standbys.groups.borrow().values().any(is_peer) {
        return true;
    }
    let nodes = peer::listed_nodes(&host.client).unwrap_or_default();
    nodes
        .iter()
        .map(Arc::as_ref)
        .filter_map(|node| node.annotations().get(CERTIFICATE))
        .any(|it| is_same_certificate(it, client))
}

#[cfg(test)]
mod tests {
    use litek8s_daemon::pki::der_of_pem;
    use litek8s_protocol::local_path::standby::node::{Assignment, Member};

    use super::*;
    use crate::peer::{Endpoint, Key};
    use crate::standby::dial::uri;

    #[test]
    fn only_the_assigned_target_gets_the_assigned_generation() {
        let state = tempfile::tempdir().unwrap();
        let [target, other] = ["b", "c"].map(|name| Key::open(&state.path().join(name)).unwrap().certificate);
        let assignment = |generation| Assignment {
            volumes: vec![Member { name: "pvc-1".to_owned(), generation, ..Member::default() }],
            ..Assignment::default()
        };
        let peer = Endpoint { node: "b".to_owned(), addresses: Vec::new(), certificate: target.clone() };
        let group = Group { assignment: assignment(2), peer: Some(peer) };
        let is_admitted = |client: &str, generation| {
            let uri = uri(ROUNDS, "g", &assignment(generation));
            let (path, query) = uri.split_once('?').unwrap();
            admits(&group, &der_of_pem(client).unwrap(), &parse(path, query).unwrap().2)
        };
        assert_eq!(
            [is_admitted(&target, 2), is_admitted(&target, 1), is_admitted(&other, 2)],
            [true, false, false]
        );
    }

    #[test]
    fn a_name_cannot_leave_its_directory() {
        for (path, query) in
            [("/standing/../a", ""), ("/standing/a/b", ""), ("/standing/g", "..%2Fa=1"), ("/", "")]
        {
            assert_eq!(parse(path, query), None, "{path}?{query}");
        }
    }
}
