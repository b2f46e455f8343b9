//! The tokens with which machines join.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::api::Api;
use crate::file::Role;
use crate::state;

/// Tells our tokens from the owner's.
const DESCRIPTION: &str = "cluster-apply";

/// An agent gets a token that expires, so that its disk cannot let other machines join later.
pub(crate) async fn for_role(api: &Api, role: Role) -> Result<String> {
    if !role.votes() {
        return Ok(api.litek8s(&format!("token create --ttl=1h --description={DESCRIPTION}")).await?.output);
    }
    let path = api.facts.server_file("server-token-file", "server-token");
    let [token] = api.host.read([&path]).await?;
    ensure!(!token.is_empty(), "{} has no {path}", api.host.name);
    Ok(token)
}

/// Deletes the agents' tokens of this run and of earlier ones. With one of them, a removed machine could join again.
pub(crate) async fn delete_all(api: &Api) -> Result<()> {
    let list: Value = serde_json::from_str(&api.litek8s("token list -o json").await?.output)
        .context("failed to read the list of tokens")?;
    for token in state::items(&list["tokens"]).filter(|token| token["description"] == DESCRIPTION) {
        api.litek8s(&format!("token delete {}", state::text(&token["id"]))).await?;
    }
    Ok(())
}
