//! Starts the requests that are due. Each receiver has at most one under way, and a backoff of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use litek8s_daemon::backoff::Retry;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::destination::{CA_KEY, Destination, SecretData, url_key};
use crate::format;
use crate::object::{self, Format, HEARTBEAT, Receiver, SECRET_NAMESPACE, Spec};
use crate::outbox::Payload;
use crate::response::Failure;
use crate::sender::Sender;
use crate::status::{Delivery, Status, Test};

const RETRY: Retry = Retry::new(Duration::from_secs(2), Duration::from_secs(300));
/// How often Alertmanager is sent the present alerts again.
const ALERT_REFRESH: Duration = Duration::from_secs(60);
/// The wait when no request is due. Any other event ends it earlier.
const IDLE: Duration = Duration::from_secs(3600);

/// The receiver's name, what it was sent, and the failure if it has not accepted that.
pub(super) type Finished = (String, Payload, Option<Failure>);

#[derive(Default)]
pub(super) struct Dispatcher {
    /// The Secret's certificate authorities, which `sender` trusts.
    ca: Option<Vec<u8>>,
    sender: Option<Result<Sender, String>>,
    lanes: BTreeMap<String, Lane>,
    requests: JoinSet<Finished>,
}

/// What only this leader knows about a receiver.
struct Lane {
    destination: Result<Destination, String>,
    is_busy: bool,
    retry: Retry,
    /// If the last request failed: when, and the delay before the next.
    failed: Option<(Instant, Duration)>,
    /// The end of the wait that it has asked for with `Retry-After`.
    not_before: Option<Instant>,
    /// When it last accepted a request.
    accepted: Option<Instant>,
}

impl Dispatcher {
    /// Follows the spec and the Secret's data, which is `None` without a Secret. Returns the receivers, with the heartbeat.
    pub(super) async fn configure(
        &mut self,
        spec: &Spec,
        data: Option<SecretData>,
    ) -> anyhow::Result<Vec<Receiver>> {
        let value = |key: &str| data.as_ref()?.get(key).map(|value| value.0.clone());
        let mut receivers = object::receivers(spec);
        if value(&url_key(HEARTBEAT)).is_some() {
            receivers.push(Receiver { name: HEARTBEAT.to_owned(), format: Format::Heartbeat });
        }
        let ca = value(CA_KEY);
        if self.sender.is_none() || self.ca != ca {
            self.ca.clone_from(&ca);
            self.sender = Some(tokio::task::spawn_blocking(move || Sender::new(ca.as_deref())).await?);
        }
        let unusable = self.sender.as_ref().and_then(|sender| sender.as_ref().err());
        self.lanes
            .retain(|name, lane| lane.is_busy || receivers.iter().any(|receiver| receiver.name == *name));
        for receiver in &receivers {
            let destination = match (&data, unusable) {
                (None, _) => Err("does not exist".to_owned()),
                (_, Some(error)) => Err(error.clone()),
                (Some(data), None) => Destination::read(receiver, data),
            };
            let destination = destination
                .map_err(|error| format!("the Secret {SECRET_NAMESPACE}/{} {error}", spec.secret_name));
            let known = self.lanes.get(&receiver.name);
            // A corrected URL or token is tried at once.
            if known.is_none_or(|lane| lane.destination != destination) {
                let is_busy = known.is_some_and(|lane| lane.is_busy);
                self.lanes.insert(receiver.name.clone(), Lane { is_busy, ..Lane::new(destination) });
            }
        }
        Ok(receivers)
    }

    /// What is wrong with the Secret.
    pub(super) fn invalid(&self) -> Vec<String> {
        let mut errors =
            Vec::from_iter(self.lanes.values().filter_map(|lane| lane.destination.clone().err()));
        errors.dedup();
        errors
    }

    /// Starts what is due, and returns the time until more is. The heartbeat is called only while `is_healthy`.
    pub(super) fn start(
        &mut self,
        spec: &Spec,
        status: &Status,
        is_healthy: bool,
        now: Timestamp,
    ) -> Duration {
        let mut wait = IDLE;
        for delivery in &status.receivers {
            let Some(lane) = self.lanes.get_mut(&delivery.name).filter(|lane| !lane.is_busy) else {
                continue;
            };
            let Some((payload, due)) = lane.next(delivery, spec, status, is_healthy) else { continue };
            let left = due.map(|due| due.saturating_duration_since(Instant::now())).unwrap_or_default();
            if !left.is_zero() {
                wait = wait.min(left);
                continue;
            }
            let sender = self.sender.as_ref().and_then(|sender| sender.clone().ok());
            let request = lane.destination.as_ref().map_err(String::clone);
            let request =
                request.map(|to| format::request(delivery.format, to, &payload, (spec, status), now));
            let (name, before) = (delivery.name.clone(), delivery.error.clone());
            lane.is_busy = true;
            self.requests.spawn(async move {
                let failure = match (request, sender) {
                    (Ok(request), Some(sender)) => sender.send(request).await.err(),
                    (request, _) => Some(request.err().unwrap_or_default().into()),
                };
                let error = failure.as_ref().map(|failure| &failure.message);
                if let Some(error) = error.filter(|_| error != before.as_ref()) {
                    tracing::warn!(receiver = name, error, "failed to deliver a notification");
                }
                (name, payload, failure)
            });
        }
        wait
    }

    /// Waits until a request has ended. No result is lost if the future is dropped.
    pub(super) async fn finished(&mut self) -> anyhow::Result<Finished> {
        let Some(finished) = self.requests.join_next().await else { return std::future::pending().await };
        let finished = finished?;
        if let Some(lane) = self.lanes.get_mut(&finished.0) {
            lane.record(&finished.1, finished.2.as_ref(), Instant::now());
        }
        Ok(finished)
    }
}

impl Lane {
    fn new(destination: Result<Destination, String>) -> Self {
        Self { destination, is_busy: false, retry: RETRY, failed: None, not_before: None, accepted: None }
    }

    fn record(&mut self, payload: &Payload, failure: Option<&Failure>, now: Instant) {
        self.is_busy = false;
        self.not_before = failure.map(|failure| now + failure.retry_after);
        match failure {
            None => (self.retry, self.failed, self.accepted) = (RETRY, None, Some(now)),
            // That message is dropped, and the next one need not wait.
            Some(failure) if failure.is_final && matches!(payload, Payload::Message(_)) => self.failed = None,
            Some(_) => self.failed = Some((now, self.retry.next_delay())),
        }
    }

    /// What to send next, and when; without a time, at once.
    fn next(
        &self,
        delivery: &Delivery,
        spec: &Spec,
        status: &Status,
        is_healthy: bool,
    ) -> Option<(Payload, Option<Instant>)> {
        if delivery.test == Some(Test::Pending) {
            return Some((Payload::Test(status.test_request.clone()), None));
        }
        if let Some(message) = status.waiting(delivery).next() {
            return Some((
                Payload::Message(message.clone()),
                self.failed.map(|(failed, delay)| failed + delay).max(self.not_before),
            ));
        }
        let period = if delivery.format == Format::Heartbeat && is_healthy {
            Duration::from_secs(spec.heartbeat_seconds.into())
        } else if delivery.format == Format::Alertmanager && format::has_alerts(status) {
            ALERT_REFRESH
        } else {
            return None;
        };
        // A long backoff must not look like a dead cluster after the receiver is back.
        let retry_at = self.failed.map(|(failed, delay)| failed + delay.min(period));
        let due = retry_at.or(self.accepted.map(|accepted| accepted + period));
        Some((Payload::Refresh, due.max(self.not_before)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_receiver_gets_the_wait_that_it_asks_for_and_none_after_a_dropped_message() {
        let status: Status = from_value(json!({
            "queue": [{"id": 1, "time": "2026-01-01T00:00:00Z", "changes": []}],
            "receivers": [{"name": "phone", "format": "ntfy"}, {"name": HEARTBEAT, "format": Format::Heartbeat}],
        }))
        .unwrap();
        let (spec, now): (Spec, _) = (from_value(json!({})).unwrap(), Instant::now());
        let wait = |receiver: usize, is_final, seconds| {
            let (mut lane, delivery) = (Lane::new(Err(String::new())), &status.receivers[receiver]);
            let failure =
                Failure { message: String::new(), is_final, retry_after: Duration::from_secs(seconds) };
            let (payload, _) = lane.next(delivery, &spec, &status, true).unwrap();
            lane.record(&payload, Some(&failure), now);
            lane.next(delivery, &spec, &status, true).unwrap().1.unwrap() - now
        };
        assert_eq!([wait(0, false, 900), wait(1, false, 900)], [Duration::from_secs(900); 2]);
        assert_eq!(wait(0, true, 0), Duration::ZERO);
        assert!(!wait(0, false, 0).is_zero() && !wait(1, true, 0).is_zero());
    }
}
