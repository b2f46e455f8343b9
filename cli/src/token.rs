//! `litek8s token create`, `list`, `delete` and `rotate`: requests to any server.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use clap::{Subcommand, ValueEnum};
use futures::future::BoxFuture;
use http::Method;
use jiff::{Span, SpanRelativeTo};
use litek8s_cluster::join_tokens::{Creation, ROTATE, Rotation, TOKENS, id_of};
use litek8s_cluster::protocol::SERVERS_PATH;
use litek8s_command::output::{Output, columns};
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::println;
use serde::Deserialize;
use serde_json::json;

use crate::asking::Asking;

/// The subcommands of `litek8s token`.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Create and print a token that lets nodes join until it expires
    Create {
        /// How long the token is valid, for example 30m, 12h or 7d; 0 means that it never expires
        #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = seconds)]
        ttl: u64,
        /// A note on what the token is for, shown by `litek8s token list`
        #[arg(long, value_name = "TEXT", default_value = "")]
        description: String,
        /// Whom to ask.
        #[command(flatten)]
        asking: Asking,
        /// How to print.
        #[command(flatten)]
        output: Output,
    },
    /// List the valid tokens from `litek8s token create`, without their secrets
    List {
        /// Whom to ask.
        #[command(flatten)]
        asking: Asking,
        /// How to print.
        #[command(flatten)]
        output: Output,
    },
    /// Delete a token from `litek8s token create`. Nodes that joined with it stay in the cluster
    Delete {
        /// The token's ID, or the whole token
        id: String,
        /// Whom to ask.
        #[command(flatten)]
        asking: Asking,
    },
    /// Replace the tokens in server-token and agent-token on all servers; machines that have joined are not affected
    Rotate {
        /// Replace only this token
        #[arg(value_enum)]
        only: Option<Permanent>,
        /// Whom to ask.
        #[command(flatten)]
        asking: Asking,
    },
}

/// One of the two permanent tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Permanent {
    /// DIR/server-token
    Server,
    /// DIR/agent-token
    Agent,
}

/// What a server shows of a created token.
#[derive(Deserialize)]
struct Created {
    expires: Option<String>,
    description: String,
}

impl Command {
    /// Carries the command out, and prints its result.
    pub fn run(self) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            let path = format!("{SERVERS_PATH}/{TOKENS}");
            match self {
                Self::Create { ttl, description, asking, output } => {
                    litek8s_daemon::gitignore::add_stdout()?;
                    let body = json!(Creation { ttl_seconds: ttl, description });
                    let answer = asking.ask_with(Method::POST, &path, Some(&body)).await?;
                    let token = answer["token"].as_str().context("the server sent no token")?;
                    output
                        .format
                        .print(format!("{token}\n"), &json!({"token": token, "id": id_in(token)?}))?;
                }
                Self::List { asking, output } => {
                    let all: BTreeMap<String, Created> =
                        serde_json::from_value(asking.ask(Method::GET, &path).await?)?;
                    let item = |(id, token): (&String, &Created)| json!({"id": id, "expires": token.expires, "description": token.description});
                    let json = json!({"tokens": all.iter().map(item).collect::<Vec<_>>()});
                    let rows = all.into_iter().map(|(id, Created { expires, description })| {
                        [id, expires.unwrap_or_else(|| "never".to_owned()), description]
                    });
                    output.format.print(columns(["ID", "EXPIRES", "DESCRIPTION"], rows), &json)?;
                }
                Self::Delete { id, asking } => {
                    let id = id_in(&id)?;
                    asking.ask(Method::DELETE, &format!("{path}/{id}")).await?;
                    println!("token {id} was deleted");
                }
                Self::Rotate { only, asking } => {
                    let (server, agent) = (only != Some(Permanent::Agent), only != Some(Permanent::Server));
                    let body = json!(Rotation { server, agent });
                    asking.ask_with(Method::POST, &format!("{path}/{ROTATE}"), Some(&body)).await?;
                    for (_, file) in
                        [(server, "server-token"), (agent, "agent-token")].iter().filter(|(done, _)| *done)
                    {
                        println!(
                            "{file} was rotated: the new token is in the data directory of every server"
                        );
                    }
                }
            }
            Ok(())
        })
    }
}

/// The id in an argument. Nothing else of it is sent or repeated, because it may be a secret.
fn id_in(argument: &str) -> anyhow::Result<String> {
    let token = argument.parse::<JoinToken>().ok();
    match token.as_ref().map_or(argument, |token| id_of(token.reveal_secret())) {
        "" if token.is_some() => {
            bail!("that token is permanent and cannot be deleted: replace it with `litek8s token rotate`")
        }
        id if id.len() == 6 && id.bytes().all(|byte| byte.is_ascii_alphanumeric()) => Ok(id.to_owned()),
        _ => bail!("expected a full token, or its six-character ID as shown by `litek8s token list`"),
    }
}

fn seconds(text: &str) -> Result<u64, String> {
    if text == "0" {
        return Ok(0);
    }
    let duration =
        text.parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let seconds = duration.ok().and_then(|duration| u64::try_from(duration.as_secs()).ok());
    seconds.filter(|seconds| *seconds > 0).ok_or_else(|| {
        "expected a duration of at least 1s, such as 30m, 12h or 7d, or 0 for no expiry".to_owned()
    })
}
