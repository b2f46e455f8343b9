//! The part of a pod's status that its node owns.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    ContainerUser, HostIP, Pod, PodIP, PodSpec, PodStatus, VolumeMountStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::spec::{Member, RESTARTING_ALL, Role, members};
use crate::state::ContainerRecord;
use crate::{Exit, Failure, PodState, ResizePending};

/// What a status says beyond the pod's own state.
#[derive(Debug, Clone, Copy)]
pub struct StatusContext<'a> {
    /// The scheme of container IDs: `crun`.
    pub runtime: &'a str,
    /// The node's addresses.
    pub host_ips: &'a [IpAddr],
    /// Why the spec's resources were not accepted.
    pub resize_pending: Option<&'a ResizePending>,
    /// The status before, for the times of transitions.
    pub previous: Option<&'a PodStatus>,
}

/// A time as the API keeps it, in whole seconds: a status that was written equals the one that is read.
pub(crate) fn api_time(time: Timestamp) -> Time {
    Time(Timestamp::from_second(time.as_second()).unwrap_or(time))
}

fn non_empty<T>(items: impl IntoIterator<Item = T>) -> Option<Vec<T>> {
    Some(items.into_iter().collect::<Vec<T>>()).filter(|items| !items.is_empty())
}

impl PodState {
    /// The status. Of the conditions it has only the node's own ([`crate::CONDITION_TYPES`]).
    pub fn status(&self, pod: &Pod, context: StatusContext, now: Timestamp) -> PodStatus {
        let members = members(pod);
        let host_network = pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true));
        let ips = if host_network { context.host_ips } else { &self.ips };
        let initialized = self.is_initialized(&members);
        let of = |roles: &[Role]| {
            let mut statuses: Vec<ContainerStatus> = members
                .iter()
                .filter(|member| roles.contains(&member.role))
                .map(|member| self.container_status(member, initialized, context.runtime))
                .collect();
            // Upstream sorts all but the init containers.
            if !roles.contains(&Role::Init) {
                statuses.sort_by(|a, b| a.name.cmp(&b.name));
            }
            non_empty(statuses)
        };
        let ended = self.termination.as_ref().filter(|termination| termination.torn_down);
        let failure = ended.map_or(self.transient.refusal.as_ref(), |ended| ended.failure.as_ref());
        let allocated = pod.spec.as_ref().and_then(|spec| spec.resources.as_ref());
        let mut status = PodStatus {
            allocated_resources: pod.spec.as_ref().map(allocated_requests).filter(|it| !it.is_empty()),
            resources: self.sandbox.as_ref().map_or(allocated, |sandbox| sandbox.pod_level.as_ref()).cloned(),
            phase: Some(self.phase(pod, &members, context.previous).to_owned()),
            reason: failure.map(|failure| failure.reason.clone()),
            message: failure.map(|failure| failure.message.clone()).or_else(|| self.pull_progress()),
            start_time: Some(api_time(self.start_time)),
            observed_generation: pod.metadata.generation,
            host_ip: context.host_ips.first().map(IpAddr::to_string),
            host_ips: non_empty(context.host_ips.iter().map(|ip| HostIP { ip: ip.to_string() })),
            pod_ip: ips.first().map(IpAddr::to_string),
            pod_ips: non_empty(ips.iter().map(|ip| PodIP { ip: ip.to_string() })),
            init_container_statuses: of(&[Role::Init, Role::Sidecar]),
            container_statuses: of(&[Role::Main]),
            ephemeral_container_statuses: of(&[Role::Ephemeral]),
            ..PodStatus::default()
        };
        // kubectl would show a container's reason in place of that of the rejection.
        if ended.is_some() && failure.is_some() && self.instances().next().is_none() {
            (status.init_container_statuses, status.container_statuses) = (None, None);
            (status.allocated_resources, status.resources) = (None, None);
        }
        status.conditions = Some(self.conditions(pod, &members, &status, context, now));
        status
    }

    /// The progress is the pod's message, since `kubectl describe` does not print that of a waiting container.
    fn pull_progress(&self) -> Option<String> {
        let messages: BTreeSet<_> = self.transient.pulls.values().map(String::as_str).collect();
        text(&Vec::from_iter(messages).join("; ")).filter(|_| !self.is_terminating())
    }

    /// A terminal phase is reported only when the pod holds nothing any more: a scheduler may reuse its room at once.
    fn phase(&self, pod: &Pod, members: &[Member], previous: Option<&PodStatus>) -> &'static str {
        let mut main = members.iter().filter(|member| member.role == Role::Main);
        if let Some(termination) = self.termination.as_ref().filter(|termination| termination.torn_down) {
            let exit = |member: &Member| self.current(member.name()).and_then(|run| run.exit.as_ref());
            let succeeded = main.all(|member| exit(member).is_some_and(|exit| exit.code == 0));
            return if succeeded && termination.failure.is_none() { "Succeeded" } else { "Failed" };
        }
        let has_run = |member: &Member| {
            self.containers.get(member.name()).is_some_and(|record| {
                record.previous.is_some()
                    || record.current.as_ref().is_some_and(|run| run.post_start_done || run.exit.is_some())
            })
        };
        let was_running =
            previous.or(pod.status.as_ref()).and_then(|status| status.phase.as_deref()) == Some("Running");
        if was_running || main.all(has_run) { "Running" } else { "Pending" }
    }

    fn container_status(&self, member: &Member, initialized: bool, runtime: &str) -> ContainerStatus {
        let unknown = ContainerRecord::default();
        let record = self.containers.get(member.name()).unwrap_or(&unknown);
        let current = record.current.as_ref();
        let (state, last_state) = self.states(member, record, initialized, runtime);
        let mounts = member.spec.volume_mounts.iter().flatten().map(|mount| {
            let read_only = mount.read_only.filter(|read_only| *read_only);
            let recursive = matches!(mount.recursive_read_only.as_deref(), Some("Enabled" | "IfPossible"));
            VolumeMountStatus {
                name: mount.name.clone(),
                mount_path: mount.mount_path.clone(),
                read_only,
                recursive_read_only: read_only
                    .map(|_| if recursive { "Enabled" } else { "Disabled" }.to_owned()),
                ..VolumeMountStatus::default()
            }
        });
        let requests = member.spec.resources.as_ref().and_then(|resources| resources.requests.clone());
        // An init container that has ended has no cgroup, so its resize is complete at once.
        let resources = current.map(|run| {
            if member.role == Role::Init && run.exit.is_some() {
                &member.spec.resources
            } else {
                &run.resources
            }
        });
        ContainerStatus {
            name: member.name().to_owned(),
            image: current.map_or(member.image(), |run| &run.image.name).to_owned(),
            image_id: current.map(|run| run.image.digest.clone()).unwrap_or_default(),
            container_id: current.map(|run| format!("{runtime}://{}", run.id)),
            restart_count: current.map_or(0, |run| run.restart_count),
            ready: match member.role {
                _ if current.is_some_and(|run| run.superseded) => false,
                Role::Init => current.and_then(|run| run.exit.as_ref()).is_some_and(|exit| exit.code == 0),
                Role::Ephemeral => false,
                Role::Sidecar | Role::Main => {
                    self.transient.shutdown_deadline.or(self.transient.replacement_deadline).is_none()
                        && current.is_some_and(|run| run.ready)
                }
            },
            started: Some(current.is_some_and(|run| run.started)),
            state: Some(state),
            last_state: Some(last_state),
            resources: resources.map(|resources| resources.clone().unwrap_or_default()),
            allocated_resources: requests.filter(|requests| !requests.is_empty()),
            user: current.and_then(|run| run.user.clone()).map(|user| ContainerUser { linux: Some(user) }),
            volume_mounts: non_empty(mounts),
            ..ContainerStatus::default()
        }
    }

    /// `state` and `lastState`.
    fn states(
        &self,
        member: &Member,
        record: &ContainerRecord,
        initialized: bool,
        runtime: &str,
    ) -> (ContainerState, ContainerState) {
        let before = record.previous.as_ref().map(|(id, exit)| terminated(runtime, Some(id), exit));
        let before = before.unwrap_or_default();
        let Some(current) = &record.current else {
            return match self.termination.as_ref().filter(|ended| ended.torn_down && initialized) {
                Some(_) => (terminated(runtime, None, &never_started()), before),
                None => (waiting(&self.why_waiting(record, initialized)), before),
            };
        };
        match &current.exit {
            None if current.post_start_done => {
                let running = ContainerStateRunning { started_at: Some(api_time(current.started_at)) };
                (ContainerState { running: Some(running), ..ContainerState::default() }, before)
            }
            None => (waiting(&Failure::new("ContainerCreating", "")), before),
            Some(exit) => {
                let ended = terminated(runtime, Some(&current.id), exit);
                let held = record.waiting.is_some() || current.outlived_sandbox || current.superseded;
                match held && self.termination.is_none() && self.will_run(member) {
                    true => (waiting(&self.why_waiting(record, initialized)), ended),
                    false => (ended, before),
                }
            }
        }
    }

    fn why_waiting(&self, record: &ContainerRecord, initialized: bool) -> Failure {
        let transient = &self.transient;
        let of_volume = transient.volume_image.as_ref().map(|(failure, _)| failure);
        transient.refusal.as_ref().or(record.waiting.as_ref()).or(of_volume).cloned().unwrap_or_else(|| {
            let error = transient.volumes.error.as_ref().or(transient.sandbox.error.as_ref());
            let reason = match initialized {
                _ if self.is_restarting_all() => RESTARTING_ALL,
                true => "ContainerCreating",
                false => "PodInitializing",
            };
            Failure::new(reason, error.cloned().unwrap_or_default())
        })
    }
}

/// What the node has set aside for a pod. Its own requests are not rounded, unless an overhead is added to them.
fn allocated_requests(spec: &PodSpec) -> BTreeMap<String, Quantity> {
    let mut requests = litek8s_podspec::requests(spec).to_list();
    if spec.overhead.is_none() {
        requests.extend(spec.resources.iter().filter_map(|own| own.requests.clone()).flatten());
    }
    requests
}

fn never_started() -> Exit {
    let message = "The pod was terminated before the container started".to_owned();
    Exit { message, ..Exit::unknown(Timestamp::UNIX_EPOCH) }
}

fn text(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn waiting(why: &Failure) -> ContainerState {
    let waiting = ContainerStateWaiting { reason: text(&why.reason), message: text(&why.message) };
    ContainerState { waiting: Some(waiting), ..ContainerState::default() }
}

fn terminated(runtime: &str, id: Option<&str>, exit: &Exit) -> ContainerState {
    let time = |time: Timestamp| id.map(|_| api_time(time));
    let terminated = ContainerStateTerminated {
        container_id: id.map(|id| format!("{runtime}://{id}")),
        exit_code: exit.code,
        reason: text(&exit.reason),
        message: text(&exit.message),
        started_at: time(exit.started_at),
        finished_at: time(exit.finished_at),
        signal: None,
    };
    ContainerState { terminated: Some(terminated), ..ContainerState::default() }
}
