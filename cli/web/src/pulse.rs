//! Asks the API server at intervals whether it is there. A watch cannot tell a quiet cluster from a server that hangs.

use std::time::Duration;

use jiff::Timestamp;
use kube::Client;
use litek8s_doctor::inspect::request;
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinSet;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(8);

/// The contact with the API server.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Pulse {
    /// When it last answered.
    pub(crate) answered: Timestamp,
    /// Why it has not answered since.
    pub(crate) failure: Option<String>,
}

/// Reads `namespace`, which takes a quorum. A refusal is an answer too.
pub(crate) fn start(client: Client, namespace: &str, tasks: &mut JoinSet<()>) -> watch::Receiver<Pulse> {
    let (sender, receiver) = watch::channel(Pulse { answered: Timestamp::now(), failure: None });
    let path = format!("/api/v1/namespaces/{namespace}");
    tasks.spawn(async move {
        loop {
            let failure = match tokio::time::timeout(TIMEOUT, request::text(&client, &path)).await {
                Ok(answer) => {
                    answer.err().filter(|it| !matches!(it.code, Some(403 | 404))).map(|it| it.message)
                }
                Err(_) => Some(format!("no answer within {} s", TIMEOUT.as_secs())),
            };
            sender.send_modify(|pulse| {
                if failure.is_none() {
                    pulse.answered = Timestamp::now();
                }
                pulse.failure = failure;
            });
            tokio::time::sleep(INTERVAL).await;
        }
    });
    receiver
}
