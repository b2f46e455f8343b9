//! The bounded queue of messages in the status, and each receiver's place in it. Pure.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::object::{Format, Receiver};
use crate::response::Failure;
use crate::status::{Change, Delivery, Message, Status, Test};

/// When a further message arrives, the oldest is dropped for the receivers that have not accepted it.
pub(crate) const MAX_MESSAGES: usize = 16;
/// The most problems that one message describes. It only counts the others.
const MAX_CHANGES: usize = 10;

/// What a request to a receiver carries.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Payload {
    Message(Message),
    /// With the value of the annotation that asked for it.
    Test(Option<String>),
    /// A heartbeat, or the repetition of the alerts that Alertmanager expects.
    Refresh,
}

impl Status {
    /// Makes the entries match the receivers. A new one gets only later messages.
    pub(crate) fn set_receivers(&mut self, receivers: &[Receiver]) {
        let entry = |Receiver { name, format }: &Receiver| {
            let known = self.receivers.iter().find(|known| known.name == *name && known.format == *format);
            known.cloned().unwrap_or_else(|| Delivery {
                name: name.clone(),
                format: *format,
                last_message: self.last_message,
                delivered: 0,
                dropped: 0,
                last_success_time: None,
                error: None,
                test: None,
            })
        };
        self.receivers = receivers.iter().map(entry).collect();
        self.trim();
    }

    /// Starts a test if the annotation has a new value.
    pub(crate) fn request_test(&mut self, annotation: Option<&String>) {
        if annotation.is_some() && annotation != self.test_request.as_ref() {
            self.test_request = annotation.cloned();
            let only = Vec::from_iter(annotation.iter().flat_map(|value| value.split_whitespace().skip(1)));
            for delivery in &mut self.receivers {
                delivery.test =
                    (only.is_empty() || only.contains(&delivery.name.as_str())).then_some(Test::Pending);
            }
        }
    }

    /// Queues one message for all changes, if there are any.
    pub(crate) fn enqueue(&mut self, mut changes: Vec<Change>, now: Timestamp) {
        if changes.is_empty() {
            return;
        }
        changes.sort_by_key(|change| (change.until.is_some(), change.problem.severity));
        let omitted = changes.split_off(changes.len().min(MAX_CHANGES));
        let omitted_resolved = omitted.iter().filter(|change| change.until.is_some()).count();
        self.last_message += 1;
        self.queue.push(Message {
            id: self.last_message,
            time: Time(now),
            changes,
            omitted_firing: omitted.len() - omitted_resolved,
            omitted_resolved,
        });
        while self.queue.len() > MAX_MESSAGES {
            let dropped = self.queue.remove(0);
            for delivery in self.receivers.iter_mut().filter(|delivery| delivery.waits_for(&dropped)) {
                (delivery.last_message, delivery.dropped) = (dropped.id, delivery.dropped + 1);
            }
        }
        self.trim();
    }

    /// The messages that a receiver has not accepted yet, the oldest first.
    pub(crate) fn waiting<'a>(&'a self, delivery: &'a Delivery) -> impl Iterator<Item = &'a Message> {
        self.queue.iter().filter(|message| delivery.waits_for(message))
    }

    /// Records how a request has ended. A message that is refused for good is dropped, so that it blocks no later one.
    pub(crate) fn record(&mut self, name: &str, payload: &Payload, failure: Option<Failure>, now: Timestamp) {
        let Some(delivery) = self.receivers.iter_mut().find(|delivery| delivery.name == name) else { return };
        let is_final = failure.as_ref().is_some_and(|failure| failure.is_final);
        let error = failure.map(|failure| failure.message);
        match payload {
            Payload::Message(message) if error.is_none() && delivery.waits_for(message) => {
                (delivery.last_message, delivery.delivered) = (message.id, delivery.delivered + 1);
            }
            Payload::Message(message) if is_final && delivery.waits_for(message) => {
                (delivery.last_message, delivery.dropped) = (message.id, delivery.dropped + 1);
            }
            Payload::Test(request) if *request == self.test_request => {
                delivery.test = Some(if error.is_none() { Test::Delivered } else { Test::Failed });
            }
            Payload::Message(_) | Payload::Test(_) | Payload::Refresh => {}
        }
        if error.is_none() {
            delivery.last_success_time = Some(Time(now));
        }
        delivery.error = error;
        self.trim();
    }

    fn trim(&mut self) {
        self.queue.retain(|message| self.receivers.iter().any(|delivery| delivery.waits_for(message)));
    }
}

impl Delivery {
    fn waits_for(&self, message: &Message) -> bool {
        self.format != Format::Heartbeat && self.last_message < message.id
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{Problem, Severity};

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn with_receivers(names: &[&str]) -> Vec<Receiver> {
        let format = |name: &str| if name == "heartbeat" { Format::Heartbeat } else { Format::Ntfy };
        names.iter().map(|name| Receiver { name: (*name).to_owned(), format: format(name) }).collect()
    }

    fn change(severity: Severity, has_ended: bool) -> Change {
        let problem = Problem { severity, ..Problem::default() };
        Change { problem, since: Time(NOW), until: has_ended.then_some(Time(NOW)), flapping: false }
    }

    #[test]
    fn a_failing_receiver_loses_the_oldest_messages_and_the_others_lose_none() {
        let mut status = Status::default();
        status.set_receivers(&with_receivers(&["works", "fails", "heartbeat"]));
        for _ in 0..100 {
            status.enqueue(vec![change(Severity::Error, false)], NOW);
            for (index, error) in [(0, None), (1, Some(Failure::from("refused".to_owned())))] {
                let delivery = status.receivers[index].clone();
                let next = status.waiting(&delivery).next().cloned().unwrap();
                status.record(&delivery.name, &Payload::Message(next), error, NOW);
            }
            assert!(status.queue.len() <= MAX_MESSAGES);
        }
        let counts = |it: &Delivery| (it.delivered, it.dropped, status.waiting(it).count());
        assert_eq!(
            Vec::from_iter(status.receivers.iter().map(counts)),
            [(100, 0, 0), (0, 84, 16), (0, 0, 0)]
        );
        assert_eq!(status.receivers[1].last_success_time, None);

        status.set_receivers(&with_receivers(&["works", "new"]));
        assert_eq!(status.queue, []);
    }

    #[test]
    fn a_message_that_is_refused_for_good_blocks_no_later_one() {
        let mut status = Status::default();
        status.set_receivers(&with_receivers(&["phone"]));
        (0..2).for_each(|_| status.enqueue(vec![change(Severity::Error, false)], NOW));
        let failure = Failure { is_final: true, ..Failure::from("too large".to_owned()) };
        status.record("phone", &Payload::Message(status.queue[0].clone()), Some(failure), NOW);
        let phone = &status.receivers[0];
        assert_eq!(Vec::from_iter(status.waiting(phone).map(|message| message.id)), [2]);
        assert_eq!((phone.delivered, phone.dropped, phone.error.as_deref()), (0, 1, Some("too large")));
    }

    #[test]
    fn a_message_describes_new_errors_first_and_counts_what_does_not_fit() {
        let mut status = Status::default();
        status.set_receivers(&with_receivers(&["phone"]));
        let mut changes = vec![change(Severity::Error, true); 3];
        changes.extend(vec![change(Severity::Warning, false); 11]);
        changes.push(change(Severity::Error, false));
        status.enqueue(changes, NOW);
        let message = &status.queue[0];
        assert_eq!(message.changes[0], change(Severity::Error, false));
        assert_eq!((message.changes.len(), message.omitted_firing, message.omitted_resolved), (10, 2, 3));
    }

    #[test]
    fn a_test_runs_once_and_an_earlier_one_does_not_answer_it() {
        let mut status = Status::default();
        status.set_receivers(&with_receivers(&["phone"]));
        let (first, second) = (Some("first".to_owned()), Some("second".to_owned()));
        status.request_test(first.as_ref());
        status.request_test(second.as_ref());
        status.record("phone", &Payload::Test(first), None, NOW);
        assert_eq!(status.receivers[0].test, Some(Test::Pending));
        status.record("phone", &Payload::Test(second.clone()), Some("refused".to_owned().into()), NOW);
        status.request_test(second.as_ref());
        assert_eq!(status.receivers[0].test, Some(Test::Failed));
    }
}
