//! Handles the requests below [`SERVERS_PATH`] that need authorization. A joining server asks for the shared secrets
//! and a node id, and then for membership. Administrators list and remove servers, and `litek8s server snapshot save`
//! fetches the whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::time::SystemTime;

use bytes::Bytes;
use futures::Stream;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use litek8s_cluster::backup::content;
use litek8s_cluster::membership::{Entry, Wanted, refusal};
use litek8s_cluster::protocol::{Admission, Candidate, MEMBERS, SERVER_JOINER, SERVERS_PATH};
use litek8s_cluster::tls::WITNESSES;
use litek8s_cluster::{encryption, features, lease, roster, subject, tls};
use litek8s_daemon::pki::PkiError;
use litek8s_machinery::status::{Reason, Status};
use litek8s_raft::Peer;
use litek8s_store::{Command, Outcome, Precondition, Rejection};
use serde_json::{Value, json};

use super::live::{health, living};
use super::paths::Survey;
use super::replacement::{self, Predecessor};
use crate::api::Api;
use crate::join::is_node_name;
use crate::join::tokens::{self, TOKENS};
use crate::options::settings;
use crate::request::{RequestContext, SNAPSHOT_PATH};
use crate::response::{BoxError, Failure, Response, failure, json_answer, streamed};
use crate::storage::{newest, unproposed};

/// The largest body of a request to join, in bytes.
const MAX_BODY: usize = 16 * 1024;
/// The size of the pieces in which a snapshot is sent, in bytes.
const PIECE: u64 = 256 << 10;
/// How often a change of the members is tried when others change them at the same time.
const ATTEMPTS: usize = 16;

/// Whether [`serve`] handles the path.
pub(crate) fn handles(path: &str) -> bool {
    path.strip_prefix(SERVERS_PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Answers an authorized request.
pub(crate) async fn serve<B>(api: &Api, ctx: &RequestContext, request: http::Request<B>) -> Response
where
    B: hyper::body::Body<Data = Bytes> + Send,
    B::Error: Into<BoxError>,
{
    let (method, headers) = (request.method().clone(), request.headers().clone());
    let rest = ctx.info.path.strip_prefix(SERVERS_PATH).unwrap_or_default().trim_start_matches('/');
    if method == Method::GET && ctx.info.path == SNAPSHOT_PATH {
        let answer = snapshot(api, ctx).await;
        return tokens::verify_again(api, &headers).and(answer).unwrap_or_else(|status| failure(&status));
    }
    let answered = match (method, rest) {
        (method, rest) if encryption::handles(&method, rest) => match &api.encryption {
            Some(keys) => encryption::handle(keys, &api.replica, api.clock.now(), rest).await,
            None => Err(Status::unknown_resource()),
        },
        (method, rest) if rest.starts_with(TOKENS) => match body(request).await {
            Ok(body) => tokens::serve(api, &method, &rest[TOKENS.len()..], &body).await,
            Err(status) => Err(status),
        },
        (method, crate::pki::CERTIFICATES) if !ctx.user.in_group(WITNESSES) => match body(request).await {
            Ok(body) => crate::pki::serve(api, &method, &body).await,
            Err(status) => Err(status),
        },
        (Method::POST, "") => match candidate(ctx, request).await {
            Ok(candidate) => {
                let answer = admit(api, ctx, &candidate).await;
                tokens::verify_again(api, &headers).and(answer)
            }
            Err(status) => Err(status),
        },
        (Method::PUT, name) if !name.is_empty() => match candidate(ctx, request).await {
            Ok(candidate) if candidate.name == name => enter(api, ctx, &candidate).await,
            Ok(_) => Err(Status::bad_request(
                "the server name in the URL does not match the name in the request body",
            )),
            Err(status) => Err(status),
        },
        (Method::GET, MEMBERS) => Ok(super::api_vip::add_summaries(api, members(api).await)),
        (Method::DELETE, name) if !name.is_empty() => remove(api, name).await,
        _ => Err(Status::new(
            405,
            Reason::MethodNotAllowed,
            "the server does not allow this method on the requested resource",
        )),
    };
    answered.map_or_else(|status| failure(&status), |answer| json_answer(StatusCode::OK, &answer))
}

/// Sends a snapshot of the whole cluster, including the files that all servers share.
async fn snapshot(api: &Api, ctx: &RequestContext) -> Result<Response, Failure> {
    demand_token(ctx)?;
    let content = content(&api.replica, &api.shared).await;
    let content = content.map_err(|error| Status::service_unavailable(error.to_string()).retry_after(1))?;
    let mut answer = http::Response::new(streamed(pieces(content)));
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    Ok(answer)
}

/// Streams `content` in pieces, which are read as fast as the connection accepts them.
fn pieces(content: Box<dyn Read + Send>) -> impl Stream<Item = Result<Bytes, BoxError>> {
    futures::stream::try_unfold(content, |mut content| async move {
        let read = tokio::task::spawn_blocking(move || {
            let mut piece = Vec::new();
            content.by_ref().take(PIECE).read_to_end(&mut piece)?;
            Ok::<_, std::io::Error>((Bytes::from(piece), content))
        });
        let (piece, content) = read.await??;
        Ok((!piece.is_empty()).then_some((piece, content)))
    })
}

/// Refuses everybody but holders of the servers' join token. What this protects is as valuable as the key of the
/// cluster's CA.
fn demand_token(ctx: &RequestContext) -> Result<(), Failure> {
    if ctx.user.name == SERVER_JOINER {
        return Ok(());
    }
    let message = "this request needs the server token, which is in the file server-token in the data directory of every \
         server";
    Err(Status::new(403, Reason::Forbidden, message))
}

pub(super) async fn body<B>(request: http::Request<B>) -> Result<Bytes, Failure>
where
    B: hyper::body::Body<Data = Bytes> + Send,
    B::Error: Into<BoxError>,
{
    let body = Limited::new(request.into_body(), MAX_BODY).collect().await;
    Ok(body.map_err(|_| Status::request_entity_too_large(format!("limit is {MAX_BODY}")))?.to_bytes())
}

/// Reads and checks the body of a request to join. It comes either with the servers' join token, or from a witness that
/// renews its certificate or has a new address.
async fn candidate<B>(ctx: &RequestContext, request: http::Request<B>) -> Result<Candidate, Failure>
where
    B: hyper::body::Body<Data = Bytes> + Send,
    B::Error: Into<BoxError>,
{
    let witness = ctx.user.in_group(WITNESSES);
    if !witness {
        demand_token(ctx)?;
    }
    let body = body(request).await?;
    let candidate: Candidate =
        serde_json::from_slice(&body).map_err(|error| Status::bad_request(error.to_string()))?;
    if !is_node_name(&candidate.name) {
        let text = format!("the name {:?} is not a lower-case RFC 1123 name", candidate.name);
        return Err(Status::bad_request(text));
    }
    if witness && candidate.name != ctx.user.name {
        return Err(Status::new(403, Reason::Forbidden, "a witness can only make this request for itself"));
    }
    if candidate.address.parse::<std::net::SocketAddr>().is_err() {
        let text = format!("the address {:?} is not of the form ADDRESS:PORT", candidate.address);
        return Err(Status::bad_request(text));
    }
    Ok(candidate)
}

/// Gives a server a node id and the secrets that it needs. The server is not a member yet.
async fn admit(api: &Api, ctx: &RequestContext, candidate: &Candidate) -> Result<Value, Failure> {
    let id = if ctx.user.in_group(WITNESSES) {
        let wanted = Wanted::read(&newest(&api.replica).await?).map_err(Status::internal)?;
        let id = wanted
            .and_then(|wanted| wanted.0.get(&candidate.name).filter(|entry| entry.witness)?.id.parse().ok());
        id.ok_or_else(|| Status::new(403, Reason::Forbidden, "this witness was removed from the cluster"))?
    } else {
        check(api, candidate).await?;
        // A node id must never be used twice, even when a server name is. A random one never is.
        u64::try_from(uuid::Uuid::new_v4().as_u128() >> 65).unwrap_or(u64::MAX)
    };
    let (files, certificate) = match &candidate.request {
        Some(request) => (BTreeMap::new(), Some(sign(api, request, &candidate.name, id)?)),
        None => {
            demand_token(ctx)?;
            tokens::write_files(api)?;
            (api.shared.read().map_err(Status::internal)?, None)
        }
    };
    let (name, address, witness) = (&candidate.name, &candidate.address, certificate.is_some());
    tracing::info!(name, address, witness, "a server has asked to join the cluster or to get a certificate");
    let cluster = format!("{:032x}", api.replica.status().cluster);
    let mut settings = settings::RECORD.read(&api.replica.view());
    if settings.is_empty() && api.replica.members().len() == 1 {
        settings.clone_from(api.servers.settings());
    }
    let admission = Admission { cluster, id: id.to_string(), files, certificate, settings };
    serde_json::to_value(admission).map_err(Status::internal)
}

/// Signs a certificate that is valid at the Raft ports only.
pub(super) fn sign(api: &Api, request: &str, name: &str, id: u64) -> Result<String, Failure> {
    let leaf = subject::bind(tls::witness_leaf(name), api.replica.status().cluster, id);
    let now = SystemTime::from(api.clock.now());
    let signed = api.pki.signer(now)?.sign_request(request, &leaf, now);
    signed.map_err(|error| match matches!(error, PkiError::Request(_)) {
        true => Status::bad_request(error.to_string()),
        false => Status::internal(error),
    })
}

/// Makes a server, whose Raft port already listens, a wanted member. It replaces the member with its name or address,
/// as [`replacement`] decides.
async fn enter(api: &Api, ctx: &RequestContext, candidate: &Candidate) -> Result<Value, Failure> {
    let id = candidate.id.as_ref().and_then(|id| id.parse::<u64>().ok());
    let id = id.ok_or_else(|| {
        Status::bad_request("id: the member ID assigned to the joining server is missing or invalid")
    })?;
    let entry = Entry {
        id: id.to_string(),
        address: candidate.address.clone(),
        witness: candidate.witness || ctx.user.in_group(WITNESSES),
    };
    let wanted = Wanted::read(&newest(&api.replica).await?).map_err(Status::internal)?;
    let known = wanted.as_ref().and_then(|wanted| wanted.0.get(&candidate.name));
    let mut replaced = None;
    if known.is_none_or(|known| known.id != entry.id) {
        // A witness's certificate must not suffice to join under another id.
        demand_token(ctx)?;
        if roster::was_removed(&api.replica, &api.replica.view(), id) {
            let text = format!(
                "{} was removed from the cluster: to join again, first run `litek8s server reset` on \
                 that machine, with the same --data-dir as the server",
                candidate.name
            );
            return Err(Status::new(422, Reason::Invalid, text));
        }
        // Only for a new id: a server that is known by this id has merely moved, whichever server has its old address
        // now.
        replaced = check(api, candidate).await?;
    }
    let at_same_address = replaced.filter(|replaced| replaced.name != candidate.name);
    if !api.replica.members().iter().any(|member| member.id == id) {
        let (name, address) = (candidate.name.clone(), candidate.address.clone());
        let peer = Peer { id, name, address, witness: entry.witness };
        match &at_same_address {
            Some(member) => check_address(api, &peer, candidate, member).await?,
            None => check_path(api, &peer).await?,
        }
    }
    edit(api, |wanted| {
        // A server whose join was interrupted may come back under another name.
        wanted.0.retain(|_, other| other.id != entry.id);
        if let Some(member) = &at_same_address {
            // If its entry has changed meanwhile, the member has come back with another address.
            wanted.0.retain(|_, other| *other != member.entry);
        }
        wanted.0.insert(candidate.name.clone(), entry.clone());
        Ok(())
    })
    .await?;
    if let Some(member) = at_same_address {
        let (name, address) = (&candidate.name, &candidate.address);
        tracing::warn!(
            name,
            address,
            replaced = member.name,
            "a new server replaces the member at its address"
        );
        api.replica.propose(delete_lease(&member.name), None).await.map_err(unproposed)?;
    }
    features::record(&api.replica, api.clock.now(), &entry.id, &candidate.features).await?;
    // Without `reached`, a server of 0.4.0 gives the leader only a minute to call it.
    Ok(json!({"status": "joining", "features": candidate.features, "reached": true}))
}

fn delete_lease(name: &str) -> Command {
    Command::Delete { key: lease::key(name), precondition: Precondition::default() }
}

/// Returns a 409 error unless the server answers at the address where `member` used to. Otherwise the address may be
/// the same in two different networks.
async fn check_address(
    api: &Api,
    peer: &Peer,
    candidate: &Candidate,
    member: &Predecessor,
) -> Result<(), Failure> {
    if let Some(peers) = api.servers.peers()
        && peers.reach_candidate(peer).await.unwrap_or_default()
    {
        return Ok(());
    }
    Err(Status::new(409, Reason::Conflict, replacement::uncertain(candidate, member)))
}

/// Returns a 422 error if a leader could not call the server.
async fn check_path(api: &Api, candidate: &Peer) -> Result<(), Failure> {
    let Some(peers) = api.servers.peers() else { return Ok(()) };
    let Peer { name, address, .. } = candidate;
    let why = match peers.reach_candidate(candidate).await {
        Ok(true) => return Ok(()),
        Ok(false) => {
            match features::activate(&api.replica, api.clock.now(), features::SERVERS_BEHIND_NAT).await {
                Err(status) if status.code == 409 => {
                    format!("{name} cannot be reached at {address}, so {}", status.message)
                }
                activated => return activated,
            }
        }
        Err(error) => {
            let port = api.servers.raft_address().rsplit(':').next().unwrap_or_default();
            format!(
                "{name} cannot be reached at {address} ({error}), and \
                 has not connected to a Raft port either: open TCP port {port} of {} to {name}, and check \
                 that both run the same version of litek8s",
                api.servers.own().name
            )
        }
    };
    Err(Status::new(422, Reason::Invalid, why))
}

/// Returns the member that the server would replace. The error is 409 or 503 if the server may not join now, and 422 if
/// waiting does not help.
async fn check(api: &Api, candidate: &Candidate) -> Result<Option<Predecessor>, Failure> {
    let name = &candidate.name;
    let unfit = |why: String| Status::new(422, Reason::Invalid, why);
    if !api.servers.is_clustered() {
        return Err(unfit(
            "the existing server runs standalone, so no other server can join it: restart it with \
             --cluster-init"
                .to_owned(),
        ));
    }
    let (view, members) = (newest(&api.replica).await?, api.replica.members());
    features::check(&view, &candidate.features, candidate.witness)
        .map_err(|error| unfit(error.to_string()))?;
    let wanted = Wanted::read(&view).map_err(Status::internal)?.unwrap_or_else(|| Wanted::of(&members));
    let behind_nat = features::is_active(&view, features::SERVERS_BEHIND_NAT);
    drop(view);
    let live = living(api, &members).await;
    let found = replacement::observe(api, candidate, wanted, &live).await;
    let replaced = replacement::decide(candidate, &found, behind_nat)
        .map_err(|why| Status::new(409, Reason::Conflict, why))?;
    let is_replaced =
        |member: &Peer| replaced.as_ref().is_some_and(|old| old.entry.id == member.id.to_string());
    let others: Vec<_> =
        members.iter().filter(|member| member.name != *name && !is_replaced(member)).collect();
    if candidate.witness && others.iter().any(|member| member.witness) {
        return Err(Status::new(
            409,
            Reason::Conflict,
            "the cluster already has a witness, and can have only one; to replace the witness, \
             first remove it with `litek8s server remove NAME`",
        ));
    }
    let answering = others.iter().filter(|member| live.contains(&member.name)).count();
    if let Some(why) = refusal(others.len() + 1, answering + 1) {
        let text = format!(
            "{name} cannot join: {why}; first start the servers that are down, or remove them with \
             `litek8s server remove NAME`"
        );
        return Err(Status::new(409, Reason::Conflict, text));
    }
    Ok(replaced)
}

/// Removes a server from the wanted members, unless it is leaving already, and waits until the others refuse it.
pub(crate) async fn remove(api: &Api, name: &str) -> Result<Value, Failure> {
    let wanted = Wanted::read(&newest(&api.replica).await?).map_err(Status::internal)?;
    let members = api.replica.members();
    let entry = wanted.unwrap_or_default().0.remove(name).or_else(|| Wanted::of(&members).0.remove(name));
    let live = living(api, &members).await;
    edit(api, |wanted| {
        if wanted.0.remove(name).is_none() {
            if api.replica.members().iter().any(|member| member.name == name) {
                return Ok(());
            }
            let names = wanted.0.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
            let text =
                format!("the cluster has no server named {name}, so nothing was removed; it has {names}");
            return Err(Status::new(404, Reason::NotFound, text));
        }
        if wanted.0.values().all(|entry| entry.witness) {
            let text =
                format!("{name} cannot be removed: it is the last server that stores the cluster's state");
            return Err(Status::new(409, Reason::Conflict, text));
        }
        let left = wanted.0.keys().filter(|name| live.contains(*name)).count();
        match refusal(wanted.0.len(), left) {
            Some(why) => Err(Status::new(409, Reason::Conflict, format!("{name} cannot be removed: {why}"))),
            None => Ok(()),
        }
    })
    .await?;
    // Deleting the Lease frees the name at once. A live server renews its Lease until it is removed.
    let lease = delete_lease(name);
    // A server that has removed itself may be unable to write already. Its Lease then expires.
    if let Err(error) = api.replica.propose(lease, None).await
        && name != api.servers.own().name
    {
        return Err(unproposed(error));
    }
    let id = entry.as_ref().and_then(|entry| entry.id.parse().ok()).unwrap_or_default();
    let unconfirmed = super::removal::unconfirmed(api, id, &members, &live).await;
    Ok(
        json!({"status": "removed", "witness": entry.is_some_and(|entry| entry.witness), "unconfirmed": unconfirmed}),
    )
}

/// Changes the wanted members, and repeats that if others changed them at the same time.
async fn edit(api: &Api, change: impl Fn(&mut Wanted) -> Result<(), Failure>) -> Result<(), Failure> {
    for _ in 0..ATTEMPTS {
        let view = newest(&api.replica).await?;
        let before = Wanted::read(&view).map_err(Status::internal)?;
        let before = before.unwrap_or_else(|| Wanted::of(&api.replica.members()));
        let mut after = before.clone();
        change(&mut after)?;
        if after == before {
            return Ok(());
        }
        // Only a member that is in the roster counts as removed afterwards.
        roster::record(&api.replica, api.clock.now()).await?;
        match api.replica.propose(after.write(&view, api.clock.now()), None).await {
            Ok(Outcome::Rejected(
                Rejection::AlreadyExists | Rejection::RevisionMismatch { .. } | Rejection::NotFound,
            )) => {}
            Ok(Outcome::Rejected(other)) => return Err(Status::internal(other)),
            Ok(_) => return Ok(()),
            Err(error) => return Err(unproposed(error)),
        }
    }
    Err(Status::service_unavailable(
        "the list of servers was changed by other requests at the same time: try again",
    )
    .retry_after(1))
}

/// All current and wanted members by name, with their roles.
async fn members(api: &Api) -> Value {
    let members = api.replica.members();
    let (view, live) = (api.replica.view(), living(api, &members).await);
    let survey = Survey::observe(api, &members, &live).await;
    let serving = api.servers.now(&view, api.clock.now());
    let wanted = Wanted::read(&view).ok().flatten().unwrap_or_else(|| Wanted::of(&members));
    let (leader, voters) = (api.replica.status().leader, api.replica.voters());
    let mut rows = BTreeMap::new();
    for member in &members {
        let stays = wanted.0.get(&member.name).is_some_and(|entry| entry.id == member.id.to_string());
        let role = if stays { role(member, leader, &voters) } else { "leaving" };
        rows.insert(member.name.clone(), (role, member.address.clone(), member.witness));
    }
    for (name, entry) in &wanted.0 {
        let joins = !members.iter().any(|member| member.id.to_string() == entry.id);
        if joins {
            rows.insert(name.clone(), ("joining", entry.address.clone(), entry.witness));
        }
    }
    let row = |(name, (role, address, witness)): (String, (&str, String, bool))| {
        let server = serving.iter().find(|server| server.name == name);
        let url = server.map(|server| format!("https://{}", server.address));
        json!({
            "name": name, "role": role, "raftAddress": address, "url": url, "live": live.contains(&name),
            "critical": survey.critical.contains(&name), "paths": survey.paths.get(&name),
            "health": server.map(|_| health(api, &name)).unwrap_or_default(), "witness": witness,
        })
    };
    json!({"servers": rows.into_iter().map(row).collect::<Vec<_>>(), "warning": survey.warning})
}

/// The role of a member that stays. Clients take every role but `learner` to mean that the member's vote counts.
fn role(member: &Peer, leader: Option<u64>, voters: &BTreeSet<u64>) -> &'static str {
    if leader == Some(member.id) {
        "leader"
    } else if !voters.contains(&member.id) {
        "learner"
    } else if member.witness {
        "witness"
    } else {
        "voter"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_or_a_witness_is_a_learner_until_it_votes() {
        let role_of = |id, witness| {
            let member = Peer { id, name: String::new(), address: String::new(), witness };
            role(&member, Some(1), &BTreeSet::from([1, 2]))
        };
        assert_eq!([1, 2, 3].map(|id| role_of(id, false)), ["leader", "voter", "learner"]);
        assert_eq!([2, 3].map(|id| role_of(id, true)), ["witness", "learner"]);
    }
}
