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
use crate::sender::Sender;
use crate::status::{Delivery, Status, Test};

const RETRY: Retry = Retry::new(Duration::from_secs(2), Duration::from_secs(300));
/// How often Alertmanager is sent the present alerts again.
const ALERT_REFRESH: Duration = Duration::from_secs(60);
/// The wait when no request is due. Any other event ends it earlier.
const IDLE: Duration = Duration::from_secs(3600);

/// The receiver's name, what it was sent, and the error if it has not accepted that.
pub(super) type Finished = (String, Payload, Option<String>);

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
                let lane = Lane { destination, is_busy, retry: RETRY, failed: None, accepted: None };
                self.lanes.insert(receiver.name.clone(), lane);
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
                let error = match (request, sender) {
                    (Ok(request), Some(sender)) => sender.send(request).await.err(),
                    (request, _) => Some(request.err().unwrap_or_default()),
                };
                if let Some(error) = error.as_ref().filter(|_| error != before) {
                    tracing::warn!(receiver = name, error, "failed to deliver a notification");
                }
                (name, payload, error)
            });
        }
        wait
    }

    /// Waits until a request has ended. No result is lost if the future is dropped.
    pub(super) async fn finished(&mut self) -> anyhow::Result<Finished> {
        let Some(finished) = self.requests.join_next().await else { return std::future::pending().await };
        let finished = finished?;
        if let Some(lane) = self.lanes.get_mut(&finished.0) {
            lane.is_busy = false;
            if finished.2.is_some() {
                lane.failed = Some((Instant::now(), lane.retry.next_delay()));
            } else {
                (lane.retry, lane.failed, lane.accepted) = (RETRY, None, Some(Instant::now()));
            }
        }
        Ok(finished)
    }
}

impl Lane {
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
                self.failed.map(|(failed, delay)| failed + delay),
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
        Some((Payload::Refresh, retry_at.or(self.accepted.map(|accepted| accepted + period))))
    }
}
