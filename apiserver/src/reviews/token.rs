//! Answers TokenReviews: whether a token is valid, and for which user.

use litek8s_machinery::status::Status;
use litek8s_store::View;
use serde_json::{Value, json};

use super::user_info;
use crate::api::Api;
use crate::authentication;
use crate::request::UserInfo;
use crate::service_account::{ISSUER, TokenError};
use crate::storage::newest;

/// The status of a TokenReview.
pub(super) async fn review(api: &Api, view: &View, spec: &Value) -> Result<Value, Status> {
    let token = spec["token"].as_str().unwrap_or_default();
    if token.is_empty() {
        return Err(Status::bad_request("token is required for TokenReview in authentication"));
    }
    let audiences: Vec<String> = spec["audiences"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|a| a.as_str().map(str::to_owned))
        .collect();
    let now = api.clock.now().as_second();
    if let Some(found) = authentication::bootstrapper(token, view, now) {
        return Ok(for_api_server(found, &audiences));
    }
    if let Some(found) = authentication::id_token_user(&api.oidc, token, now).await {
        return Ok(for_api_server(found, &audiences));
    }
    let mut verified = api.issuer.verify(token, &audiences, view, now);
    // Retry with the newest state: the ServiceAccount or the pod may just have been created through another server.
    if matches!(verified, Err(TokenError::Unbound(_)))
        && let Ok(view) = newest(&api.replica).await
    {
        verified = api.issuer.verify(token, &audiences, &view, now);
    }
    Ok(match verified {
        Ok(verified) => json!({
            "authenticated": true,
            "user": user_info(&verified.user),
            "audiences": verified.audiences,
        }),
        Err(error) => json!({"user": {}, "error": error.to_string()}),
    })
}

/// The status for a bootstrap token or an ID token, whose only audience is the API server.
fn for_api_server(found: Result<UserInfo, String>, audiences: &[String]) -> Value {
    match found {
        Ok(user) if audiences.is_empty() || audiences.iter().any(|a| a == ISSUER) => {
            json!({"authenticated": true, "user": user_info(&user), "audiences": [ISSUER]})
        }
        Ok(_) => json!({"user": {}, "error": "the token is not for this audience"}),
        Err(error) => json!({"user": {}, "error": error}),
    }
}
