//! Authenticates the bearer of a join token, by the newest state of the cluster: a token that was rotated or deleted
//! through one server is refused by all others at once.

use http::HeaderMap;
use litek8s_cluster::protocol::{MEMBERS, SERVER_JOINER};
use litek8s_daemon::join_token::JoinToken;
use litek8s_machinery::status::Status;
use litek8s_store::View;

use super::stored::{self, RECORD};
use crate::api::Api;
use crate::authentication::bearer;
use crate::join::SERVER_TOKEN_USER;
use crate::request::{AUTHENTICATED, UserInfo};
use crate::response::Failure;
use crate::storage::newest;

/// The join token of a request, valid or not.
fn presented(headers: &HeaderMap) -> Option<JoinToken> {
    bearer(headers)?.parse().ok()
}

/// Whether a request has a token that lets a node join: any valid one.
///
/// # Errors
/// 401 with the next step if it has a join token that is not valid; 503 without a quorum.
pub(crate) async fn admits_node(api: &Api, headers: &HeaderMap) -> Result<bool, Failure> {
    let Some(token) = presented(headers) else { return Ok(false) };
    verify(api, &newest(&api.replica).await?, &token).map(|()| true)
}

/// The user of a request for `path` with the token for servers; `None` if it has no join token.
///
/// # Errors
/// As [`admits_node`], and 401 for a token for nodes.
pub(crate) async fn joining_server(
    api: &Api,
    headers: &HeaderMap,
    path: &str,
) -> Result<Option<UserInfo>, Failure> {
    let Some(token) = presented(headers) else { return Ok(None) };
    if token.user() != SERVER_TOKEN_USER {
        return Err(Status::unauthorized(
            "Unauthorized: this token only lets nodes join; use a server's server-token",
        ));
    }
    // The list of members is what an operator needs most when there is no quorum.
    let stale = path.ends_with(MEMBERS) && !api.replica.status().in_touch;
    let view = if stale { api.replica.view() } else { newest(&api.replica).await? };
    verify(api, &view, &token).map(|()| Some(UserInfo::new(SERVER_JOINER, [AUTHENTICATED])))
}

/// Checks that the join token of a request, if it has one, is still valid. An answer with the servers' keys needs that
/// after they were read: the request may have been held open while they were replaced.
pub(crate) fn verify_again(api: &Api, headers: &HeaderMap) -> Result<(), Failure> {
    presented(headers).map_or(Ok(()), |token| verify(api, &api.replica.view(), &token))
}

fn verify(api: &Api, view: &View, token: &JoinToken) -> Result<(), Failure> {
    let (record, key) = (RECORD.read(view), api.shared.key().map_err(Status::internal)?);
    key.check_current(&record)?;
    // Until all servers understand the record, each goes by its files.
    let mut permanent =
        api.shared.tokens().into_iter().map(|own| stored::permanent(&record, &key, &own).unwrap_or(own));
    let for_servers = token.user() == SERVER_TOKEN_USER;
    // A node with a short token cannot know which of the two secrets it has.
    let has_secret = |permanent: &JoinToken| {
        permanent.with_secret(token.reveal_secret()).is_ok_and(|presented| permanent.matches(&presented))
    };
    if permanent
        .any(|permanent| permanent.matches(token) || (token.user() == "node" && has_secret(&permanent)))
        || (!for_servers && stored::is_created(&record, &key, token.reveal_secret(), api.clock.now()))
    {
        return Ok(());
    }
    let next = match for_servers {
        true => "copy server-token from a running server again",
        false => "copy agent-token from a running server again, or run `litek8s token create`",
    };
    Err(Status::unauthorized(&format!(
        "Unauthorized: the token is mistyped, expired, deleted or rotated; {next}"
    )))
}
