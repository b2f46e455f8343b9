//! Requests to the query API, and what to tell the user when they fail.

use std::time::Duration;

use anyhow::{Context, bail};
use http::{Request, StatusCode};
use kube::client::Body;
use litek8s_client::transport;
use litek8s_command::{ClientArgs, advise, failure};
use litek8s_monitoring::API_PATH;
use serde_json::Value;

use super::printable;

/// Longer than a server works on a query.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Client {
    client: kube::Client,
    server: String,
}

impl Client {
    pub(super) async fn new(args: &ClientArgs) -> anyhow::Result<Self> {
        let mut config = args.config().await?;
        // A query that took too long would take too long again.
        config.default_retry = false;
        config.read_timeout = Some(TIMEOUT);
        let server = config.cluster_url.to_string();
        Ok(Self { client: transport::command_client(config)?, server })
    }

    /// A successful answer.
    pub(super) async fn get(&self, endpoint: &str, parameters: &[(&str, &str)]) -> anyhow::Result<Value> {
        let parameters = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
        let request = Request::get(format!("{API_PATH}{endpoint}?{parameters}")).body(Body::empty());
        let request = request.context("failed to build the request")?;
        let exchange = async {
            let (head, body) = self.client.send(request).await?.into_parts();
            Ok::<_, kube::Error>((head.status, body.collect_bytes().await?))
        };
        let answer = tokio::time::timeout(TIMEOUT, exchange).await;
        let answer = answer.map_err(|_| {
            failure(None, format!("{} did not answer within {} s", self.server, TIMEOUT.as_secs()))
        })?;
        let (code, body) =
            answer.with_context(|| format!("failed to reach {}", self.server)).map_err(advise)?;
        interpret(code, serde_json::from_slice(&body).unwrap_or_default(), &self.server)
    }
}

/// The query API's errors have `error`, and those of the server in front of it are a Status with `message`.
fn interpret(code: StatusCode, answer: Value, server: &str) -> anyhow::Result<Value> {
    if answer["status"] == "success" {
        return Ok(answer);
    }
    let message = printable(answer["error"].as_str().or(answer["message"].as_str()).unwrap_or_default());
    match code.as_u16() {
        _ if answer["status"] == "error" => bail!("{message}"),
        403 => {
            bail!("{message}; an administrator can bind the ClusterRole system:litek8s:query to this user")
        }
        404 if message.contains("--monitoring") => bail!("{message}"),
        404 => bail!("{server} has no query API: it is not a litek8s server, or it runs an older release"),
        other => Err(failure(Some(other), format!("{server} answered {code}: {message}"))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_failure_says_what_to_do() {
        for (code, answer, expected) in [
            (400, json!({"status": "error", "error": "bad \u{1b}[2J"}), "bad \\u{1b}[2J"),
            (403, json!({"status": "Failure", "message": "forbidden"}), "system:litek8s:query"),
            (
                404,
                json!({"status": "Failure", "message": "it runs with --monitoring false"}),
                "--monitoring false",
            ),
            (404, Value::Null, "not a litek8s server"),
            (200, Value::Null, "https://a answered 200 OK"),
        ] {
            let error = interpret(StatusCode::from_u16(code).unwrap(), answer, "https://a").unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
