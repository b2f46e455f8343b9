//! What happens after a Job has finished: its final condition, and its deletion after `ttlSecondsAfterFinished`.

use jiff::SignedDuration;
use litek8s_machinery::object::condition::Condition;
use litek8s_machinery::object::metadata;
use serde_json::{Value, json};

use super::finish::Finish;
use super::{Job, counted, track};
use crate::action::{Action, Decision, Event};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::read;

/// Sets the final condition, once all pods are counted and have ended.
pub(super) fn declare(facts: &Facts<'_>, job: &Job<'_>, finish: &Finish) -> Action {
    let mut changed = job.value.clone();
    let status = metadata::object(&mut changed, "status");
    let ty = if finish.success { "Complete" } else { "Failed" };
    let (reason, message) = (finish.reason.as_str(), finish.message.as_str());
    track::put(status, &Condition { ty, status: "True", reason, message }, facts);
    let note = if finish.success {
        status["completionTime"] = json!(metadata::time(facts.now));
        Event::new("Completed", "Job completed")
    } else {
        Event::warning(finish.reason.clone(), finish.message.clone())
    };
    Action::status(Kind::Job, changed).with_event(note)
}

/// The writes that a finished Job still needs.
pub(super) fn decide(facts: &Facts<'_>, job: &Job<'_>, condition: &Value) -> Decision {
    if facts.failed.is_some() {
        return Decision::nothing();
    }
    let left: Vec<Action> = job.pods.iter().filter_map(|pod| counted(pod.object)).collect();
    if !left.is_empty() {
        return left.into();
    }
    let mut decision = Decision::nothing();
    let seconds = job.spec()["ttlSecondsAfterFinished"].as_i64();
    let ended = read::time(&condition["lastTransitionTime"]);
    let expiry =
        seconds.zip(ended).and_then(|(s, ended)| ended.checked_add(SignedDuration::from_secs(s)).ok());
    match expiry.filter(|_| !job.object.meta.is_terminating()) {
        None => {}
        Some(expiry) if expiry > facts.now => decision.requeue(expiry),
        Some(_) => decision.actions.push(Action::Delete {
            kind: Kind::Job,
            object: job.object.clone(),
            propagation: "Foreground",
            immediately: false,
            event: None,
        }),
    }
    decision
}
