//! The leader's loop: evaluates the checks, stores what follows from them in the status, and only then sends it. The
//! checks and each receiver have a task of their own, so none waits for another.

mod dispatch;
mod evaluation;

use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use futures::StreamExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use litek8s_client::Selector;
use litek8s_daemon::backoff::Retry;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::in_process::{self, Handler};
use crate::object::{ANNOTATION_TEST, NAME, Notification, SECRET_NAMESPACE, Spec};
use crate::status::Status;
use crate::{checks, conditions, tracker};
use dispatch::Dispatcher;
use evaluation::{Evaluation, Evaluator};

/// The HTTP status of a write that is refused because the servers' disks are nearly full.
const NO_SPACE: u16 = 507;

/// Sends the notifications that the Notification asks for, until `over`. Only the leader may run it. `token` is the
/// bearer token of its requests to `handler`.
///
/// # Errors
/// When the token is no valid header, or a task has panicked. Failed requests are retried.
pub fn run(
    handler: Handler,
    token: String,
    over: CancellationToken,
) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let notifier = Notifier::new(in_process::client(handler, &token)?);
        over.run_until_cancelled(notifier.run()).await.unwrap_or(Ok(()))
    })
}

struct Notifier {
    client: Client,
    /// Of the object whose status this is.
    uid: Option<String>,
    spec: Spec,
    /// This leader's state. It is read from the object only once, and is ahead of it until it has been stored.
    status: Status,
    evaluator: Evaluator,
    /// The result of the last evaluation.
    evaluated: Option<Result<(), String>>,
    /// Whether the cluster waits for `litek8s restore confirm`. It may be a rehearsal, whose heartbeat would hide a
    /// failure of the live cluster.
    is_unconfirmed: bool,
    /// Whether the last write of the status was refused because the servers' disks are nearly full.
    lacks_space: bool,
    dispatcher: Dispatcher,
}

impl Notifier {
    fn new(client: Client) -> Self {
        Self {
            evaluator: Evaluator::new(client.clone()),
            client,
            uid: None,
            spec: Spec::default(),
            status: Status::default(),
            evaluated: None,
            is_unconfirmed: false,
            lacks_space: false,
            dispatcher: Dispatcher::default(),
        }
    }

    async fn run(mut self) -> anyhow::Result<()> {
        let changes =
            litek8s_client::watcher::<Notification, _>(self.client.clone(), Selector::named(NAME), |_| None);
        let mut changes = pin!(changes);
        let mut retry = Retry::new(Duration::from_secs(1), Duration::from_secs(60));
        loop {
            if let Err(error) = self.sync().await {
                tracing::warn!(
                    error = format!("{error:#}"),
                    retry = true,
                    "failed to update notifications, retrying"
                );
                tokio::time::sleep(retry.next_delay()).await;
                continue;
            }
            retry.reset();
            let is_healthy = matches!(self.evaluated, Some(Ok(()))) && !self.is_unconfirmed;
            let wait = self.dispatcher.start(&self.spec, &self.status, is_healthy, now());
            tokio::select! {
                _ = changes.next() => {}
                () = tokio::time::sleep(wait) => {}
                evaluation = self.evaluator.next(&self.spec) => self.observe(evaluation?),
                finished = self.dispatcher.finished() => {
                    let (name, payload, failure) = finished?;
                    self.status.record(&name, &payload, failure, now());
                }
            }
        }
    }

    /// Reads the object and its Secret, and stores the status.
    async fn sync(&mut self) -> anyhow::Result<()> {
        let api = Api::<Notification>::all(self.client.clone());
        let object = api.get(NAME).await.context("failed to read the Notification")?;
        let stored = Status::of(&object);
        if self.uid != object.uid() {
            (self.uid, self.status) = (object.uid(), stored.clone());
            self.dispatcher = Dispatcher::default();
        }
        self.spec = object.spec.clone();
        if !self.spec.include_logs {
            self.status.forget_output();
        }
        let secrets = Api::<Secret>::namespaced(self.client.clone(), SECRET_NAMESPACE);
        let secret = secrets.get_opt(&self.spec.secret_name).await.context("failed to read the Secret")?;
        let data = secret.map(|secret| secret.data.unwrap_or_default());
        let receivers = self.dispatcher.configure(&self.spec, data).await?;

        self.status.observed_generation = object.metadata.generation;
        self.status.set_receivers(&receivers);
        self.status.request_test(object.annotations().get(ANNOTATION_TEST));
        conditions::update(&mut self.status, &self.dispatcher.invalid(), self.evaluated.as_ref(), now());
        let lacked_space = std::mem::take(&mut self.lacks_space);
        if self.status != stored {
            let patch = Patch::Merge(json!({"metadata": {"uid": self.uid}, "status": self.status}));
            let patched = api.patch_status(NAME, &PatchParams::default(), &patch).await;
            // A full disk must not hold up the message that reports it. The next call tries the write again.
            self.lacks_space = matches!(&patched, Err(kube::Error::Api(refusal)) if refusal.code == NO_SPACE);
            if !self.lacks_space {
                patched.context("failed to store the status")?;
            } else if !lacked_space {
                tracing::warn!("the disks are nearly full, sending notifications without storing them");
            }
        }
        Ok(())
    }

    fn observe(&mut self, Evaluation { problems, elapsed_seconds }: Evaluation) {
        let problems = match problems {
            Ok(problems) => problems,
            Err(error) => {
                let error = checks::cut(&format!("{error:#}"), 400);
                if !matches!(self.evaluated, Some(Err(_))) {
                    tracing::warn!(
                        error,
                        retry = true,
                        "failed to check the cluster for notifications, retrying"
                    );
                }
                self.evaluated = Some(Err(error));
                return;
            }
        };
        self.is_unconfirmed = problems.is_restore_unconfirmed();
        let (found, now) = (checks::found(&problems, self.spec.include_logs), now());
        let has_ended = |key: &str| problems.has_ended(key);
        let observation = tracker::Observation { found, has_ended: &has_ended, now, elapsed_seconds };
        let changes = tracker::observe(&mut self.status, &self.spec, observation);
        self.status.enqueue(changes, now);
        self.evaluated = Some(Ok(()));
    }
}

/// In whole seconds, as the status stores it.
fn now() -> Timestamp {
    let now = Timestamp::now();
    Timestamp::from_second(now.as_second()).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use futures::FutureExt;
    use http::{Method, Request, Response};
    use http_body_util::{BodyExt, Full};
    use tower::BoxError;

    use super::*;

    /// A notifier whose server refuses every write with this status.
    fn refused_with(code: u16) -> Notifier {
        let handler: Handler = Arc::new(move |request: Request<Bytes>| {
            let (code, body) = if request.method() == Method::PATCH {
                (code, json!({"status": "Failure", "code": code, "reason": "Refused", "message": "refused"}))
            } else if request.uri().path().contains("/secrets/") {
                (200, json!({"apiVersion": "v1", "kind": "Secret", "metadata": {}}))
            } else {
                (200, json!({"metadata": {"name": NAME, "uid": "u"}, "spec": {}}))
            };
            let body = Full::new(Bytes::from(body.to_string())).map_err(BoxError::from).boxed_unsync();
            std::future::ready(Response::builder().status(code).body(body).unwrap()).boxed()
        });
        Notifier::new(in_process::client(handler, "token").unwrap())
    }

    #[tokio::test]
    async fn only_full_disks_let_a_message_leave_before_it_is_stored() {
        let mut notifier = refused_with(NO_SPACE);
        notifier.sync().await.unwrap();
        assert!(notifier.lacks_space);
        let error = refused_with(403).sync().await.unwrap_err();
        assert_eq!(error.to_string(), "failed to store the status");
    }

    #[tokio::test]
    async fn output_that_was_stored_is_not_sent_once_the_spec_no_longer_includes_logs() {
        let problem = json!({"output": "hunter2", "state": "Reported", "since": "2026-01-01T00:00:00Z"});
        let message = json!({"id": 1, "time": problem["since"], "changes": [problem]});
        let mut notifier = refused_with(NO_SPACE);
        notifier.uid = Some("u".to_owned());
        notifier.status = serde_json::from_value(json!({"problems": [problem], "queue": [message]})).unwrap();
        assert_eq!(notifier.status.queue[0].changes[0].problem.text(), "; hunter2");
        notifier.sync().await.unwrap();
        assert!(!json!(notifier.status).to_string().contains("hunter2"));
    }
}
