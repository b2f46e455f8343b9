//! The restart rule `RestartAllContainers` (KEP-5532): the pod begins again with its first init container, in the same
//! sandbox and with the same volumes.
//!
//! The only state is a mark on the runs that are given up. It is stored with them, so a restarted agent goes on from there.

use k8s_openapi::jiff::Timestamp;

use crate::PodState;
use crate::backoff::Backoff;
use crate::spec::{Member, Role};
use crate::state::Step;

impl PodState {
    /// Whether a container's exit asks for a restart of all that has not begun yet.
    pub(crate) fn asks_to_restart_all(&self, member: &Member) -> bool {
        self.current(member.name()).is_some_and(|run| {
            let is_replaced = run.superseded || run.stop.as_ref().is_some_and(|stop| stop.replace);
            !is_replaced && run.exit.as_ref().is_some_and(|exit| member.restarts_all_after(exit.code))
        })
    }

    /// Whether runs that were given up have yet to end. Nothing starts until they have.
    pub(crate) fn is_restarting_all(&self) -> bool {
        self.instances().any(|(_, run)| run.superseded && run.exit.is_none())
    }

    /// Gives up all runs if an exit asks for that. They get no grace period, and so no preStop hook.
    pub(crate) fn restart_all(&mut self, members: &[Member], now: Timestamp) {
        let Some(cause) = members.iter().find(|member| self.asks_to_restart_all(member)) else { return };
        let affected = || members.iter().filter(|member| member.role != Role::Ephemeral);
        // As upstream, the main containers all start before the exit of one has an effect.
        let is_initialized = self.is_initialized(members);
        let mut records = affected().filter_map(|member| self.containers.get(member.name()));
        if records
            .any(|record| record.starting.is_some() || (is_initialized && record.launch.step != Step::Idle))
        {
            return;
        }
        for member in affected() {
            let (name, is_cause) = (member.name(), self.asks_to_restart_all(member));
            let Some(record) = self.containers.get_mut(name) else { continue };
            let Some(run) = record.current.as_mut().filter(|run| !run.superseded) else { continue };
            run.superseded = true;
            // The back-off of the cause keeps the pod from restarting without a pause.
            if !is_cause {
                (record.restart_backoff, record.waiting) = (Backoff::default(), None);
            }
            let message =
                format!("Stopping container {name}: the exit of {} restarts all containers", cause.name());
            self.stop_container(name, now, true, &message);
        }
    }
}
