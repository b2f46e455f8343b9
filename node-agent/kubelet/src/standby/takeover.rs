//! Keeps a source from running a second writer. It may hear of a failover from a server, or from the target, which it asks
//! whenever that is silent. The server can take a failover back, so only a higher generation is final.
//!
//! # Reasons: Pods
//!
//! - `StandbyTookOver`: The node stopped the pod, because the standby copy of its volume is becoming the volume.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use litek8s_pod_worker::{Event, Failure, Kill};
use litek8s_protocol::local_path::standby::node::Step;
use tokio::time::{sleep, timeout};

use super::standing::{Answer, ask};
use crate::freeze_lock::claims_of;
use crate::host::Host;
use crate::offline::Hold;
use crate::pod::{self, uid};
use crate::standby_table::{Group, Sent, Standing};
use crate::table::PodView;
use crate::volumes::pod_dir::blocking;

const ASK_INTERVAL: Duration = Duration::from_secs(2);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);
const ASK_TIMEOUT: Duration = Duration::from_secs(30);
/// How many, and how far apart.
const GENERATION_CHECKS: (u32, Duration) = (10, Duration::from_millis(200));

/// Whether no pod may run on the source. A server knows better than the target whether a failover was taken back.
fn is_replaced(step: &Step, standing: Standing, has_server: bool) -> bool {
    matches!(step, Step::FailOver(_))
        || standing == Standing::Superseded
        || (standing == Standing::FailingOver && !has_server)
}

/// The groups from which this node sends a volume of `pod`, each with its target's standing.
pub(super) fn sources_of(host: &Host, pod: &Pod) -> Vec<(String, Group, Standing)> {
    let (claims, groups) = (claims_of(pod), host.standbys.groups.borrow().clone());
    let own =
        groups.into_iter().filter(|(_, group)| is_sent(host, group) && !group.claims().is_disjoint(&claims));
    own.map(|(name, group)| {
        let standing = standing(host, &name, &group);
        (name, group, standing)
    })
    .collect()
}

fn is_sent(host: &Host, group: &Group) -> bool {
    group.assignment.source == host.client.node_name() && group.assignment.step != Step::Discard
}

fn standing(host: &Host, name: &str, group: &Group) -> Standing {
    let sources = host.standbys.sent.borrow();
    sources
        .get(name)
        .filter(|sent| sent.group.is_same_copy(group))
        .map_or(Standing::Unknown, |sent| sent.standing)
}

fn has_server(host: &Host) -> bool {
    *host.client.node_status().connected().borrow()
}

/// Whether a PersistentVolume of this node has a standby that the server may use by itself.
pub(crate) fn may_fail_over(host: &Host, volume: &str) -> bool {
    let groups = host.standbys.groups.borrow();
    let mut members =
        groups.values().filter(|group| is_sent(host, group)).flat_map(|it| &it.assignment.volumes);
    members.any(|member| member.name == volume && member.max_loss_seconds.is_some())
}

/// Why `pod` does not get its volumes now.
pub(crate) fn mount_refusal(host: &Host, pod: &Pod) -> Option<String> {
    let mut sources = sources_of(host, pod).into_iter();
    let (_, group, _) =
        sources.find(|(_, it, standing)| is_replaced(&it.assignment.step, *standing, has_server(host)))?;
    Some(explain(&group))
}

fn explain(group: &Group) -> String {
    format!("The standby copy on {} has taken over from the pod's volume", group.assignment.target)
}

/// Why `pod`, which has PVCs, does not start without a server.
pub(crate) fn hold(host: &Host, pod: &Pod) -> Option<Hold> {
    if host.standbys.are_groups_lost.load(Ordering::Relaxed) {
        return Some(Hold::UnknownStandby);
    }
    let is_doubtful = |(_, group, standing): &(String, Group, Standing)| {
        *standing != Standing::Following || is_replaced(&group.assignment.step, *standing, false)
    };
    let (_, group, _) = sources_of(host, pod).into_iter().find(is_doubtful)?;
    Some(Hold::Standby(group.assignment.target))
}

/// Returns when the nodes of all standbys of `pod` have said that they have not taken over. An assignment that ends confirms
/// nothing, because a failover ends it too.
pub(crate) async fn confirmed(host: &Host, pod: &Pod) {
    let mut sources = host.standbys.sent.subscribe();
    while hold(host, pod).is_some() || sources_of(host, pod).is_empty() {
        // The host keeps the channel open.
        let _ = sources.changed().await;
    }
}

/// Never returns.
pub(super) async fn prevent_second_writer(host: &Host, name: &str, group: &Group) {
    tokio::join!(keep_asking(host, name, group), stop_pods(host, name, group));
}

async fn keep_asking(host: &Host, name: &str, group: &Group) {
    let standbys = &host.standbys;
    // After a partition, TCP may take minutes to notice that the target has closed the link.
    let is_silent = |sent: &Sent| !sent.is_connected || sent.heard.elapsed() > SILENCE_TIMEOUT;
    loop {
        let is_due = standbys.sent.borrow().get(name).is_some_and(is_silent);
        // Its addresses may have changed.
        let (current, start) = (standbys.groups.borrow().get(name).cloned(), Instant::now());
        if let Some(current) = current.filter(|current| is_due && current.is_same_copy(group)) {
            match timeout(ASK_TIMEOUT, ask(host, name, &current)).await.map_err(anyhow::Error::from).flatten()
            {
                Ok(standing) => drop(standbys.sent.send_if_modified(|all| {
                    // A link that has come meanwhile is the later word.
                    let sent =
                        all.get_mut(name).filter(|it| it.heard <= start || standing == Standing::Superseded);
                    sent.is_some_and(|sent| std::mem::replace(&mut sent.standing, standing) != standing)
                })),
                Err(error) => {
                    tracing::debug!(group = name, %error, "failed to ask a standby's node, retrying")
                }
            }
        }
        sleep(ASK_INTERVAL).await;
    }
}

async fn stop_pods(host: &Host, name: &str, group: &Group) {
    let (mut groups, mut sources) = (host.standbys.changes(), host.standbys.sent.subscribe());
    let (mut pods, mut server) = (host.table.subscribe(), host.client.node_status().connected());
    let mut stopped = BTreeSet::new();
    loop {
        let step =
            groups.borrow_and_update().get(name).map(|it| it.assignment.step.clone()).unwrap_or_default();
        if is_replaced(&step, standing(host, name, group), has_server(host)) {
            let mut running = running_pods(host, group);
            running.retain(|view| stopped.insert(uid(&view.pod).to_owned()));
            running.iter().for_each(|view| kill(view, group));
        }
        tokio::select! {
            _ = groups.changed() => {}
            _ = sources.changed() => {}
            _ = pods.changed() => {}
            _ = server.changed() => {}
        }
    }
}

/// For an assignment that has ended. After a partition, the node may have missed a whole failover, and learns only of the
/// next generation, which comes at about the same time.
pub(super) async fn stop_pods_if_superseded(host: &Host, group: &Group) {
    let running = running_pods(host, group);
    for _ in (0..GENERATION_CHECKS.0).filter(|_| !running.is_empty()) {
        let (store, node) = (host.local_volumes.clone(), host.client.node_name().to_owned());
        let volumes = group.generations();
        let recorded = blocking(move || Answer::recorded(&store, &node, volumes)).await;
        if !recorded.superseded(&group.assignment).is_empty() {
            return running.iter().for_each(|view| kill(view, group));
        }
        sleep(GENERATION_CHECKS.1).await;
    }
}

/// Any other pod waits for its volumes. If it failed instead, its controller would create the next one at once.
fn running_pods(host: &Host, group: &Group) -> Vec<Arc<PodView>> {
    host.table.users(&group.claims()).into_iter().filter(|view| view.sandbox.is_some()).collect()
}

/// Whatever the pod still writes is lost to the application, so it gets no time.
fn kill(view: &PodView, group: &Group) {
    tracing::warn!(pod = pod::name(&view.pod), "stopping a pod whose standby has taken over");
    let failure = Failure::new("StandbyTookOver", explain(group));
    // A worker that has ended has no process.
    let _ = view.events.send(Event::Kill(Kill { failure, max_grace_period: Some(0), disruption: true }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_stop_for_a_failover_unless_a_server_has_taken_it_back() {
        assert!(is_replaced(&Step::FailOver("1".to_owned()), Standing::Following, true));
        for (standing, expected) in [
            (Standing::Unknown, [false, false]),
            (Standing::HandingOver, [false, false]),
            (Standing::FailingOver, [true, false]),
            (Standing::Superseded, [true, true]),
        ] {
            assert_eq!(
                [false, true].map(|has_server| is_replaced(&Step::Follow, standing, has_server)),
                expected
            );
        }
    }
}
