//! Which containers start next: init containers one after another, then the others in order.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;

use crate::backoff::go_duration;
use crate::spec::{Member, Role, describe};
use crate::state::{ContainerRecord, Launch, Step};
use crate::{Action, Failure, Instance, Plan, PodState, Record, container_id};

impl PodState {
    /// Whether all init containers have done their part. A sidecar that exits later does not undo that.
    pub(crate) fn is_initialized(&self, members: &[Member]) -> bool {
        self.blocking_init_container(members).is_none()
    }

    /// The position of the init container that those after it wait for.
    fn blocking_init_container(&self, members: &[Member]) -> Option<usize> {
        let has_run = |member: &Member| {
            member.role != Role::Ephemeral
                && self.current(member.name()).is_some_and(|run| !run.outlived_sandbox && !run.superseded)
        };
        let newest = members.iter().rposition(has_run).unwrap_or(0);
        let blocks = |member: &Member| {
            matches!(member.role, Role::Init | Role::Sidecar) && !self.has_initialized(member)
        };
        members.iter().skip(newest).position(blocks).map(|position| position + newest)
    }

    pub(crate) fn start_containers(
        &mut self,
        pod: &Pod,
        members: &[Member],
        plan: &mut Plan,
        now: Timestamp,
    ) {
        if self.sandbox.is_none() || !self.transient.volumes.done || self.is_restarting_all() {
            return;
        }
        let last = self.blocking_init_container(members).unwrap_or(usize::MAX);
        // Images are pulled side by side. A container starts when those before it have, postStart hook included.
        let mut its_turn = !self.transient.resize.in_flight;
        for (position, member) in members.iter().enumerate() {
            let debugs = member.role == Role::Ephemeral;
            if (position > last && !debugs) || !self.will_run(member) || self.asks_to_restart_all(member) {
                continue;
            }
            let Some(record) = self.containers.get_mut(member.name()) else { continue };
            if record.running().is_none() {
                record.pull(pod, member, plan, now);
                if its_turn || debugs {
                    record.start(pod, member, plan);
                }
            }
            let in_hook = record.running().is_some_and(|run| !run.post_start_done && run.stop.is_none());
            its_turn &= record.launch.step == Step::Idle && !in_hook;
        }
    }
}

impl ContainerRecord {
    /// Asks for the image once no back-off holds the container.
    fn pull(&mut self, pod: &Pod, member: &Member, plan: &mut Plan, now: Timestamp) {
        if self.launch.step == Step::Starting {
            return;
        }
        if self.launch.image != member.image() {
            self.launch = Launch { image: member.image().to_owned(), ..Launch::default() };
        }
        if self.launch.step != Step::Idle {
            return;
        }
        let same_image = self.current.as_ref().is_some_and(|run| run.spec_image == member.image());
        if same_image && !plan.is_due(self.restart_backoff.until(now), now) {
            return self.show_crash_loop(pod, member, plan);
        }
        if !plan.is_due(self.launch.backoff.until(now), now) {
            return self.show_pull_backoff(member, plan, now);
        }
        self.launch.step = Step::Pulling;
        plan.push(Action::PullImage { container: member.name().to_owned() });
    }

    fn show_crash_loop(&mut self, pod: &Pod, member: &Member, plan: &mut Plan) {
        if self.waiting.is_some() {
            return;
        }
        let (name, pod, delay) = (member.name(), describe(pod), go_duration(self.restart_backoff.delay));
        let message = format!("back-off {delay} restarting failed container={name} pod={pod}");
        self.waiting = Some(Failure::new("CrashLoopBackOff", message));
        let message = format!("Back-off restarting failed container {name} in pod {pod}");
        plan.record(Record::warning(Some(name), "BackOff", message));
    }

    fn show_pull_backoff(&mut self, member: &Member, plan: &mut Plan, now: Timestamp) {
        if self.launch.show_backoff_at.take_if(|time| plan.is_due(*time, now)).is_none() {
            return;
        }
        let message = format!("Back-off pulling image {:?}", member.image());
        let cause = self.waiting.take().map(|error| format!(": {}: {}", error.reason, error.message));
        self.waiting =
            Some(Failure::new("ImagePullBackOff", format!("{message}{}", cause.unwrap_or_default())));
        plan.record(Record::normal(Some(member.name()), "BackOff", message));
        plan.record(Record::warning(Some(member.name()), "Failed", "Error: ImagePullBackOff"));
    }

    fn start(&mut self, pod: &Pod, member: &Member, plan: &mut Plan) {
        let Step::Pulled(image) = self.launch.step.clone() else { return };
        let restart_count = self.current.as_ref().map_or(0, |run| run.restart_count.saturating_add(1));
        let id = container_id(pod.metadata.uid.as_deref().unwrap_or_default(), member.name(), restart_count);
        self.launch.step = Step::Starting;
        self.starting = Some(Instance {
            id: id.clone(),
            restart_count,
            spec_image: member.image().to_owned(),
            image,
            resources: member.spec.resources.clone(),
            inherited_limits: Some(member.inherited_limits()),
            ..Instance::default()
        });
        plan.push(Action::Start { container: member.name().to_owned(), id, restart_count });
    }
}
