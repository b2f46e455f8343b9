//! Decides what to report to the API: a status patch when a VIP's state has changed, and a Kubernetes Event when a
//! problem begins. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use litek8s_crds::{Finding, VipAddress, VipAddressStatus, names};
use litek8s_daemon::backoff::Backoff;
use litek8s_plan::{Mac, mac_text};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Assigned, NodeState};
use crate::client_gateways;
use crate::vip::bgp::{Coverage, Sessions};
use crate::vip::node_plan::NodePlan;
use crate::vip::session::StatusPatch;
use crate::vip::standing::Standing;
use crate::vip::survey::Survey;
use crate::vip::vips;

/// How long the watch may take to show a patch that was sent. After that the patch is sent again.
const PATCH_TIMEOUT: Duration = Duration::from_secs(5);
/// For how long no further Event is created when the same problem returns: a link may fail every second.
const EVENT_INTERVAL: Duration = Duration::from_secs(600);
/// How long after its first pass with the API an agent waits for a report on the gateways that select clients.
const CLIENT_REPORTS_TIMEOUT: Duration = Duration::from_secs(10);

/// What to send after a pass.
#[derive(Default)]
pub(crate) struct Statuses {
    pub(crate) patches: Vec<StatusPatch>,
    /// The problems that have just begun, each with its reason and message.
    pub(crate) events: Vec<(VipAddress, String, String)>,
    /// How many VIPs have a problem, by reason.
    pub(crate) problems: BTreeMap<String, i64>,
}

/// What has been reported already.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    /// The state of the gateways that select their clients, and until when the first report on them is awaited.
    pub(crate) clients: client_gateways::Reports,
    clients_deadline: Option<Instant>,
    /// The problems that have an Event, by UID of the VipAddress and reason, with the time they were last present.
    events: BTreeMap<(String, String), Instant>,
    /// Status patches that were sent but are not visible in the watch yet.
    sent: BTreeMap<String, (Value, Instant)>,
    /// VIPs whose status patch failed.
    unpatched: Backoff,
}

impl NodeState {
    /// Compares the status of each VipAddress of this node with a plan that was applied.
    pub(crate) fn statuses(
        &mut self,
        plan: &NodePlan,
        assigned: &Assigned,
        survey: &Survey,
        bgp: &Sessions,
        now: Instant,
        time: Timestamp,
    ) -> Statuses {
        let (reports, mut statuses) = (&mut self.reports, Statuses::default());
        reports.sent.retain(|_, (_, at)| *at + PATCH_TIMEOUT > now);
        let mut unusable = assigned.unusable.clone();
        let own = assigned.saved.facts.vips.iter();
        unusable.extend(own.filter_map(|vip| Some((vip.name.clone(), self.election.why_not_held(vip)?))));
        let pair = |why: &Finding| (why.reason.clone(), why.message.clone());
        for (vip, address) in self.index.addresses() {
            let is_announced = self.announcements.uid(vip).is_some();
            let mut standing = Standing::of(vip, &plan.vips, unusable.get(vip), is_announced);
            standing.unreachable = survey.why_unreachable(&address.spec).map(pair);
            match bgp.coverage(&address.spec.network) {
                Some(Coverage::Connecting) => continue,
                Some(Coverage::Interrupted(why) | Coverage::Lost(why)) => {
                    standing.announced = false;
                    standing.unreachable.get_or_insert_with(|| pair(why));
                }
                None => {}
            }
            // The result of the conflict probe follows within milliseconds; an intermediate status is not worth a
            // patch.
            if standing.unprogrammed.as_ref().is_some_and(|(reason, _)| reason == "Probing") {
                continue;
            }
            if let Some((reason, message)) = standing.unprogrammed.as_ref().or(standing.conflict())
                && reports.needs_event(address.metadata.uid.as_deref(), reason, now)
            {
                statuses.events.push((address.clone(), reason.clone(), message.clone()));
            }
            for (reason, _) in standing.unprogrammed.iter().chain(&standing.degraded) {
                *statuses.problems.entry(reason.clone()).or_default() += 1;
            }
            let mac =
                self.conflicts.macs.get(&address.spec.interface).filter(|_| standing.unprogrammed.is_none());
            statuses.patches.extend(reports.due(
                vip,
                patch(vip, address, &standing, mac.copied(), time),
                now,
            ));
        }
        // The pass succeeded without these VIPs, so nothing of them is left on the node.
        let released =
            (names::REASON_RELEASED.to_owned(), "the VIP has been removed from the node".to_owned());
        let released = Standing { unprogrammed: Some(released), ..Standing::default() };
        for (vip, address) in self.index.leaving() {
            statuses.patches.extend(reports.due(vip, patch(vip, address, &released, None, time), now));
        }
        let known: BTreeSet<&str> =
            self.index.addresses().chain(self.index.leaving()).map(|(vip, _)| vip.as_str()).collect();
        reports.unpatched.keep(|vip| known.contains(vip));
        reports.events.retain(|_, at| now < *at + EVENT_INTERVAL);
        statuses
    }

    /// Whether a new version of a VipAddress differs from the known one only by the patch that this node still wants.
    pub(super) fn is_echo(&self, new: &VipAddress) -> bool {
        let key = vips::key_of(new);
        let (Some((sent, _)), Some(old), Some(status)) =
            (self.reports.sent.get(&key), self.index.own_address(&key), &new.status)
        else {
            return false;
        };
        let unpatched = |one: &VipAddress| {
            let mut metadata = one.metadata.clone();
            (metadata.resource_version, metadata.managed_fields) = (None, None);
            let status = one.status.clone().unwrap_or_default();
            (
                metadata,
                VipAddressStatus {
                    observed_generation: None,
                    conditions: Vec::new(),
                    hardware_address: None,
                    ..status
                },
            )
        };
        sent["status"] == own_fields(status) && old.spec == new.spec && unpatched(old) == unpatched(new)
    }
}

impl Reports {
    /// Whether the Lease keeps what the previous agent said. Without a gateway in it, the controller deletes its routes.
    pub(crate) fn awaits_clients(&mut self, has_clients: bool, now: Instant) -> bool {
        let deadline = *self.clients_deadline.get_or_insert(now + CLIENT_REPORTS_TIMEOUT);
        has_clients && self.clients.is_empty() && now < deadline
    }

    /// Records that a patch could not be queued. The next pass finds the same difference again.
    pub(crate) fn dropped(&mut self, vip: &str) {
        self.sent.remove(vip);
    }

    /// Records that the API refused a patch, and returns the pause before the next try.
    pub(super) fn failed(&mut self, vip: &str, now: Instant) -> Duration {
        self.sent.remove(vip);
        self.unpatched.note(vip, false, now.into_std());
        self.unpatched.wait(now.into_std()).unwrap_or_default()
    }

    /// When a refused patch is tried again. One whose pause was over at `started` is under way, and its result causes a
    /// pass.
    pub(super) fn deadline(&self, started: Instant) -> Option<Instant> {
        Some(started + self.unpatched.wait(started.into_std()).filter(|wait| !wait.is_zero())?)
    }

    /// Whether to create an Event for a problem of the VipAddress with this UID.
    fn needs_event(&mut self, uid: Option<&str>, reason: &str, now: Instant) -> bool {
        let problem = (uid.unwrap_or_default().to_owned(), reason.to_owned());
        self.events.insert(problem, now).is_none_or(|before| now >= before + EVENT_INTERVAL)
    }

    /// The patch to send now, if any. A patch that is under way is not repeated, and one that failed only after a
    /// pause.
    fn due(&mut self, vip: &str, patch: Option<StatusPatch>, now: Instant) -> Option<StatusPatch> {
        let Some(patch) = patch else {
            self.sent.remove(vip);
            self.unpatched.note(vip, true, now.into_std());
            return None;
        };
        let under_way = self.sent.get(vip).is_some_and(|(body, _)| *body == patch.body);
        if under_way || self.unpatched.holds(vip, now.into_std()) {
            return None;
        }
        self.sent.insert(vip.to_owned(), (patch.body.clone(), now));
        Some(patch)
    }
}

/// The patch that corrects the status; `None` when the status is right.
fn patch(
    vip: &str,
    address: &VipAddress,
    standing: &Standing,
    mac: Option<Mac>,
    time: Timestamp,
) -> Option<StatusPatch> {
    let none = VipAddressStatus::default();
    let status = address.status.as_ref().unwrap_or(&none);
    let generation = address.metadata.generation;
    let conditions = standing.conditions(generation, &status.conditions, &Time(time));
    let mac = mac.map(mac_text);
    let same = status.observed_generation == generation && status.hardware_address == mac;
    if conditions == status.conditions && same {
        return None;
    }
    let wanted = VipAddressStatus {
        observed_generation: generation,
        conditions,
        hardware_address: mac,
        ..VipAddressStatus::default()
    };
    Some(StatusPatch {
        vip: vip.to_owned(),
        namespace: address.metadata.namespace.clone().unwrap_or_default(),
        name: address.metadata.name.clone().unwrap_or_default(),
        // The name may be that of another node's VIP by now. kube-apiserver ignores a UID in a custom object's status
        // patch, so the version is the precondition.
        body: json!({
            "metadata": {"resourceVersion": address.metadata.resource_version},
            "status": own_fields(&wanted),
        }),
    })
}

/// The fields of a status that the node writes.
fn own_fields(status: &VipAddressStatus) -> Value {
    json!({"observedGeneration": status.observed_generation, "conditions": status.conditions, "hardwareAddress": status.hardware_address})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_that_is_refused_is_tried_again_after_a_pause() {
        let patch = |body: i64| StatusPatch {
            vip: "default/web-1".into(),
            namespace: "default".into(),
            name: "web-1".into(),
            body: json!(body),
        };
        let (mut reports, now) = (Reports::default(), Instant::now());
        let vip = "default/web-1";
        assert!(reports.due(vip, Some(patch(1)), now).is_some());
        assert!(reports.due(vip, Some(patch(1)), now).is_none(), "it is under way");
        reports.failed(vip, now);
        assert!(reports.due(vip, Some(patch(2)), now).is_none());
        assert!(reports.due("default/web-2", Some(patch(2)), now).is_some(), "others go on");
        assert!(reports.due(vip, Some(patch(2)), now + Duration::from_millis(500)).is_some());
    }

    #[test]
    fn a_problem_that_comes_and_goes_gets_one_event() {
        let (mut reports, start) = (Reports::default(), Instant::now());
        assert!(reports.needs_event(Some("web-1"), "InterfaceDown", start));
        for second in (1..60).step_by(2).map(Duration::from_secs) {
            assert!(!reports.needs_event(Some("web-1"), "InterfaceDown", start + second));
        }
        assert!(reports.needs_event(Some("web-1"), "KernelRefused", start));
        assert!(reports.needs_event(Some("web-2"), "InterfaceDown", start));
        assert!(reports.needs_event(Some("web-1"), "InterfaceDown", start + 2 * EVENT_INTERVAL));
    }
}
