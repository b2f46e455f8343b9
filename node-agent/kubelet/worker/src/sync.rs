//! The one decision of a pod worker: is the pod to end, to pause or to run, and what is the next step to that.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;

use crate::backoff::after;
use crate::spec::{Member, Role, grace_period, members};
use crate::state::{Operation, Step, Termination};
use crate::{Action, Failure, Hook, Kill, Plan, PodState, Record};

impl PodState {
    /// What to do now. The state then counts the actions as in flight.
    pub fn sync(&mut self, pod: &Pod, now: Timestamp) -> Plan {
        let members = members(pod);
        let mut plan = Plan::default();
        for member in &members {
            if !self.containers.contains_key(member.name()) {
                self.containers.insert(member.name().to_owned(), Default::default());
            }
        }
        if self.is_stopped() && self.transient.replacement_deadline.take().is_some() {
            self.sandbox_lost(now);
        }
        self.decide_termination(pod, &members, &mut plan, now);
        let of_pod = self.termination.as_ref().map(|termination| termination.deadline);
        let deadline = [of_pod, self.transient.shutdown_deadline, self.transient.replacement_deadline]
            .into_iter()
            .flatten()
            .min();
        match deadline {
            Some(deadline) => self.stop_all(deadline, &mut plan),
            None => {
                self.restart_all(&members, now);
                self.replace_outdated(pod, &members, now);
            }
        }
        self.sync_instances(&members, &mut plan, now);
        self.sync_stops(&members, deadline.is_some(), &mut plan, now);
        if self.termination.is_some() {
            self.tear_down(&mut plan, now);
        } else if deadline.is_none() && self.transient.refusal.is_none() {
            self.set_up(&members, &mut plan, now);
            self.sync_resize(&members, &mut plan, now);
            self.start_containers(pod, &members, &mut plan, now);
        }
        plan.actions.extend(self.transient.records.drain(..).map(Action::Record));
        plan
    }

    fn decide_termination(&mut self, pod: &Pod, members: &[Member], plan: &mut Plan, now: Timestamp) {
        let deadline = after(now, grace_period(pod));
        let deleted = pod.metadata.deletion_timestamp.is_some();
        if let Some(termination) = &mut self.termination {
            // A second deletion may shorten the grace period.
            termination.deadline = termination.deadline.min(deadline);
            return;
        }
        if deleted || litek8s_podspec::is_terminal(pod) || self.has_run_its_course(members) {
            self.termination =
                Some(Termination { deadline, failure: None, disruption: false, torn_down: false });
            return;
        }
        let active = pod.spec.as_ref().and_then(|spec| spec.active_deadline_seconds);
        if active.is_some_and(|seconds| plan.is_due(after(self.start_time, seconds), now)) {
            let message = "Pod was active on the node longer than the specified deadline";
            let failure = Failure::new("DeadlineExceeded", message);
            self.kill(pod, Kill { failure, max_grace_period: None, disruption: false }, now);
        }
    }

    /// Whether no main container will run any more.
    fn has_run_its_course(&self, members: &[Member]) -> bool {
        let ended = |member: &Member| self.current(member.name()).is_some() && !self.will_run(member);
        let stuck = |member: &Member| ended(member) && !self.has_initialized(member);
        members.iter().filter(|member| member.role == Role::Init).any(stuck)
            || members.iter().filter(|member| member.role == Role::Main).all(ended)
    }

    /// Whether a container runs, or is to run in a pod that goes on.
    pub(crate) fn will_run(&self, member: &Member) -> bool {
        let Some(instance) = self.current(member.name()) else { return true };
        let Some(exit) = &instance.exit else { return true };
        // A new sandbox is initialized again, in a pod that may repeat anything.
        let initializes_again =
            member.role == Role::Init && instance.outlived_sandbox && member.restarts_after(1);
        let replaced =
            member.role != Role::Ephemeral && instance.stop.as_ref().is_some_and(|stop| stop.replace);
        // A container that was stopped for a failed probe or hook has failed, whatever it exits with.
        let unhealthy = instance.stop.is_some() && member.restarts_after(1);
        let restarts_with_all = instance.superseded || self.asks_to_restart_all(member);
        initializes_again || restarts_with_all || replaced || unhealthy || member.restarts_after(exit.code)
    }

    /// Whether an init container has done its part in the current sandbox.
    pub(crate) fn has_initialized(&self, member: &Member) -> bool {
        self.current(member.name()).filter(|run| !run.superseded).is_some_and(|instance| match member.role {
            Role::Sidecar => instance.started,
            Role::Init | Role::Main | Role::Ephemeral => {
                // One that was interrupted has not finished, whatever it exits with.
                let interrupted = instance.stop.as_ref().is_some_and(|stop| stop.replace);
                let succeeded = instance.exit.as_ref().is_some_and(|exit| exit.code == 0);
                succeeded && !interrupted && !instance.outlived_sandbox
            }
        })
    }

    /// Volumes and sandbox are prepared at the same time. After an agent's restart the volumes are prepared again,
    /// which resumes their updates.
    fn set_up(&mut self, members: &[Member], plan: &mut Plan, now: Timestamp) {
        if !self.transient.volumes.done && self.transient.volumes.begin(plan, now) {
            plan.push(Action::SetUpVolumes);
        }
        if let Some((failure, show_backoff_at)) = &mut self.transient.volume_image
            && show_backoff_at.take_if(|time| plan.is_due(*time, now)).is_some()
        {
            let message = format!("Back-off pulling image: {}: {}", failure.reason, failure.message);
            plan.record(Record::normal(None, "BackOff", &message));
            *failure = Failure::new("ImagePullBackOff", message);
        }
        let busy = self.transient.resize.in_flight || !self.is_stopped();
        if self.sandbox.is_none() && !busy && self.transient.sandbox.begin(plan, now) {
            self.transient.resizing_to = crate::resize::sandbox_for(members);
            plan.push(Action::CreateSandbox);
        }
    }

    /// Hooks and probes of the containers that run; the remains of those that have exited.
    fn sync_instances(&mut self, members: &[Member], plan: &mut Plan, now: Timestamp) {
        for member in members {
            let record = self.containers.get_mut(member.name());
            let Some(instance) = record.and_then(|record| record.current.as_mut()) else { continue };
            let id = instance.id.clone();
            if instance.exit.is_some() {
                if !std::mem::replace(&mut instance.removed, true) {
                    plan.push(Action::Remove { id });
                }
                continue;
            }
            let hook = member.spec.lifecycle.as_ref().and_then(|lifecycle| lifecycle.post_start.as_ref());
            instance.post_start_done |= hook.is_none();
            if !instance.post_start_done && !instance.hook_in_flight && instance.stop.is_none() {
                instance.hook_in_flight = true;
                plan.push(Action::RunHook { container: member.name().to_owned(), id, hook: Hook::PostStart });
            }
            instance.sync_probes(&member.spec, plan, now);
        }
    }

    fn stop_all(&mut self, deadline: Timestamp, plan: &mut Plan) {
        let mut preparing = std::mem::take(&mut self.transient.volumes.in_flight);
        for record in self.containers.values_mut() {
            if matches!(record.launch.step, Step::Pulling | Step::Pulled(_)) {
                preparing |= std::mem::take(&mut record.launch.step) == Step::Pulling;
            }
        }
        if preparing {
            plan.push(Action::CancelPreparation);
        }
        let names: Vec<String> = self.containers.keys().cloned().collect();
        for name in names {
            self.stop_container(
                &name,
                deadline,
                self.termination.is_none(),
                &format!("Stopping container {name}"),
            );
        }
    }

    fn tear_down(&mut self, plan: &mut Plan, now: Timestamp) {
        let busy = self.transient.sandbox.in_flight || self.transient.resize.in_flight;
        if !busy && self.is_stopped() && !self.is_finished() && self.transient.teardown.begin(plan, now) {
            plan.push(Action::TearDown);
        }
    }
}

impl Operation {
    /// Whether an attempt is to begin now.
    pub(crate) fn begin(&mut self, plan: &mut Plan, now: Timestamp) -> bool {
        let begins = !self.in_flight && plan.is_due(self.backoff.until(now), now);
        self.in_flight |= begins;
        begins
    }
}
