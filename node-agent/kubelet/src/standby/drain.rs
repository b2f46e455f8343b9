//! Holds the deletion of a drained pod until the standby has its last writes. `kubectl drain` returns when the pod is gone,
//! and the owner may reboot at once. A handover that does not come or does not advance holds nothing for long.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use litek8s_protocol::local_path::standby::node::Step;

use super::source::is_cordoned;
use super::takeover::sources_of;
use crate::host::Host;
use crate::pod::uid;

/// How long the server may take to begin a handover.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long nothing may be sent, without and with a link. A target may be syncing its disk.
const STALL_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(90));
const MAX_HOLD: Duration = Duration::from_mins(15);
/// A link that keeps failing, as for a full disk, sends bytes without getting anywhere.
const MAX_FAILURES: u64 = 3;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
struct Facts<'a> {
    step: &'a Step,
    /// The handover whose last round the target has.
    handed_over: Option<&'a Step>,
    is_connected: bool,
    /// The last of them to end is held instead.
    has_other_pods: bool,
    waited: Duration,
    /// For how long nothing has been sent.
    stalled: Duration,
    /// Of links and last rounds, since the pod has ended.
    failures: u64,
}

fn is_held(facts: Facts<'_>) -> bool {
    let Facts { step, is_connected, waited, .. } = facts;
    let is_expected = match step {
        Step::Follow => is_connected && waited < STEP_TIMEOUT,
        Step::HandOver(_) => {
            let timeout = if is_connected { STALL_TIMEOUTS.1 } else { STALL_TIMEOUTS.0 };
            facts.handed_over != Some(step) && facts.stalled < timeout && facts.failures < MAX_FAILURES
        }
        Step::FailOver(_) | Step::Discard => false,
    };
    is_expected && !facts.has_other_pods && waited < MAX_HOLD
}

/// Whether `pod` is being deleted, and its volumes are likely to go to their standby.
pub(crate) fn is_drained(host: &Host, pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_some()
        && sources_of(host, pod)
            .iter()
            .any(|(_, group, _)| matches!(group.assignment.step, Step::HandOver(_)) || is_cordoned(host))
}

/// For a pod that has ended.
pub(crate) async fn finish_handover(host: &Host, pod: &Pod) {
    let is_over = |finished: Option<bool>| finished.unwrap_or(true);
    let mut pods = host.table.subscribe();
    drop(pods.wait_for(|all| is_over(all.get(uid(pod)).map(|view| view.progress.finished))).await);
    let (mut groups, mut sources) = (host.standbys.changes(), host.standbys.sent.subscribe());
    let start = Instant::now();
    for (name, first, _) in sources_of(host, pod) {
        let (mut written, mut advanced, mut earlier_failures) = (0, Instant::now(), None);
        loop {
            let group = groups.borrow_and_update().get(&name).cloned().filter(|it| it.is_same_copy(&first));
            let Some((group, sent)) = group.zip(sources.borrow_and_update().get(&name).cloned()) else {
                break;
            };
            let count = sent.written.load(Ordering::Relaxed);
            if std::mem::replace(&mut written, count) != count {
                advanced = Instant::now();
            }
            let facts = Facts {
                step: &group.assignment.step,
                handed_over: sent.handed_over.as_ref(),
                is_connected: sent.is_connected,
                has_other_pods: !host.table.users(&group.claims()).is_empty(),
                waited: start.elapsed(),
                stalled: advanced.elapsed(),
                failures: sent.failures.saturating_sub(*earlier_failures.get_or_insert(sent.failures)),
            };
            if !is_held(facts) {
                break;
            }
            tokio::select! {
                _ = groups.changed() => {}
                _ = sources.changed() => {}
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_waits_only_while_a_handover_is_coming_or_advancing() {
        let (step, earlier) = (Step::HandOver("2".to_owned()), Step::HandOver("1".to_owned()));
        let (waited, stalled) = (Duration::from_secs(60), Duration::from_secs(20));
        let running = Facts {
            step: &step,
            handed_over: None,
            is_connected: true,
            has_other_pods: false,
            waited,
            stalled,
            failures: 0,
        };
        let coming = Facts { step: &Step::Follow, waited: Duration::ZERO, ..running };
        for facts in [running, coming, Facts { handed_over: Some(&earlier), ..running }] {
            assert!(is_held(facts));
        }
        for facts in [
            Facts { handed_over: Some(&step), ..running },
            Facts { is_connected: false, ..running },
            Facts { has_other_pods: true, ..running },
            Facts { stalled: STALL_TIMEOUTS.1, ..running },
            Facts { failures: MAX_FAILURES, ..running },
            Facts { waited: MAX_HOLD, ..running },
            Facts { waited: STEP_TIMEOUT, ..coming },
            Facts { is_connected: false, ..coming },
        ] {
            assert!(!is_held(facts));
        }
    }
}
