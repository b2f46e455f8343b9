//! What happened to a pod, and how that changes its state. Nothing is asked for here: that is `sync`.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::backoff::{self, Backoff, after};
use crate::spec::{Member, RESTARTING_ALL, Role, describe, grace_period, members};
use crate::state::{ContainerRecord, Launch, Operation, Step, Termination};
use crate::{Hook, PodState, ProbeKind, ProbeResult, Record};

/// A container that ran this many seconds has its restart back-off forgotten.
const BACKOFF_RESET: i64 = 600;
/// For this many seconds the status has a pull's error, then `ImagePullBackOff`.
const PULL_ERROR_SHOWN: i64 = 2;
/// The reasons for which an image is missing.
const IMAGE_ERRORS: [&str; 3] = ["ErrImagePull", "ErrImageNeverPull", "InvalidImageName"];

/// The result of an action, or an observation. `container` is a name in the spec, `id` one run of it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are described above")]
pub enum Event {
    /// The result of `Action::SetUpVolumes`.
    VolumesReady(Result<(), Failure>),
    /// The result of `Action::CreateSandbox`: the pod's addresses.
    SandboxCreated(Result<Vec<IpAddr>, String>),
    /// The sandbox is gone with everything in it: the machine was restarted, or the pod's supervisor died.
    SandboxLost,
    /// The result of `Action::PullImage`; `image` is the name in the spec.
    ImagePulled { container: String, image: String, result: Result<PulledImage, Failure> },
    /// How far the pull for the container or volume at `field_path` is. Without a `message`, the pull has ended.
    PullProgressed { field_path: String, message: Option<String> },
    /// Something that an attempt was missing has arrived, an image or a ConfigMap: it is repeated now.
    Retry,
    /// The result of `Action::Start`: the time of the start. A container that the runtime could not start has
    /// started and exited; an error means that there was no run.
    Started { id: String, result: Result<Timestamp, Failure> },
    /// A container has exited.
    Exited { id: String, exit: Exit },
    /// The result of `Action::RunHook`.
    HookFinished { id: String, hook: Hook, result: Result<(), String> },
    /// The result of `Action::Probe`.
    Probed { id: String, kind: ProbeKind, result: ProbeResult },
    /// The result of `Action::Resize`.
    Resized(Result<(), String>),
    /// The result of `Action::TearDown`.
    TornDown(Result<(), String>),
    /// The pod asks for something that this node lacks. It stays pending.
    Refused(Failure),
    /// The node fails the pod: it does not fit, or is evicted.
    Kill(Kill),
    /// The machine stops within these seconds. The containers are stopped; those that may restart do so after the
    /// next boot.
    Shutdown(i64),
}

/// A reason in CamelCase, and a message for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Upstream's, where it has one.
    pub reason: String,
    /// What failed, and what to do.
    pub message: String,
}

impl Failure {
    /// A failure with this reason and message.
    pub fn new(reason: &str, message: impl Into<String>) -> Self {
        Self { reason: reason.to_owned(), message: message.into() }
    }
}

/// The node's decision to fail a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kill {
    /// For the pod's status.
    pub failure: Failure,
    /// The most seconds that containers get to stop; `None` leaves it to the pod.
    pub max_grace_period: Option<i64>,
    /// Whether the pod gets the condition `DisruptionTarget`.
    pub disruption: bool,
}

/// An image that is present on the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PulledImage {
    /// For `image` of the container's status.
    pub name: String,
    /// For `imageID`.
    pub digest: String,
    /// Its key in the node's store.
    pub id: String,
}

/// How a run of a container ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// 128 plus the number of the signal, if one ended it.
    pub code: i32,
    /// `Completed`, `Error`, `OOMKilled`, `StartError` or `ContainerStatusUnknown`.
    pub reason: String,
    /// The termination message.
    pub message: String,
    /// When it began; the epoch if it never did.
    pub started_at: Timestamp,
    /// When it ended.
    pub finished_at: Timestamp,
}

impl Exit {
    /// The end of a container that nobody saw end.
    pub fn unknown(now: Timestamp) -> Self {
        Self {
            code: 137,
            reason: "ContainerStatusUnknown".to_owned(),
            message: "The container was gone when the node looked for it".to_owned(),
            started_at: Timestamp::UNIX_EPOCH,
            finished_at: now,
        }
    }
}

impl PodState {
    /// Takes note of an event. One about a run that is no longer the newest is ignored.
    pub fn handle(&mut self, pod: &Pod, event: Event, now: Timestamp) {
        match event {
            Event::VolumesReady(result) => self.volumes_ready(result, now),
            Event::SandboxCreated(result) => self.sandbox_created(result, now),
            Event::SandboxLost => self.sandbox_lost(now),
            Event::ImagePulled { container, image, result } => {
                if let Some(record) = self.containers.get_mut(&container) {
                    record.image_pulled(&image, result, now);
                }
            }
            Event::PullProgressed { field_path, message } => {
                self.transient.pulls.remove(&field_path);
                self.transient.pulls.extend(message.map(|message| (field_path, message)));
            }
            Event::Retry => {
                self.transient.volumes.backoff = Backoff::default();
                self.containers.values_mut().for_each(|record| record.launch.backoff = Backoff::default());
            }
            Event::Started { id, result } => self.started(&id, result, now),
            Event::Exited { id, exit } => {
                if let Some((_, record)) = self.by_running_id(&id) {
                    record.exited(exit);
                }
            }
            Event::HookFinished { id, hook, result } => self.hook_finished(pod, &id, hook, result, now),
            Event::Probed { id, kind, result } => self.probed(pod, &id, kind, result, now),
            Event::Resized(result) => self.resized(pod, result, now),
            Event::TornDown(result) => {
                self.warn(None, "FailedKillPod", result.as_ref().err());
                if let (Ok(()), Some(termination)) = (&result, &mut self.termination) {
                    termination.torn_down = true;
                    self.sandbox = None;
                }
                self.transient.teardown.finish(result, now);
            }
            Event::Refused(failure) => {
                self.warn(None, &failure.reason, Some(&failure.message));
                self.transient.refusal = Some(failure);
            }
            Event::Kill(kill) => self.kill(pod, kill, now),
            Event::Shutdown(seconds) => self.shutdown(pod, seconds, now),
        }
    }

    pub(crate) fn warn(&mut self, container: Option<&str>, reason: &str, message: Option<&String>) {
        let record = message.map(|message| Record::warning(container, reason, message));
        self.transient.records.extend(record);
    }

    pub(crate) fn by_running_id(&mut self, id: &str) -> Option<(String, &mut ContainerRecord)> {
        let mut all = self.containers.iter_mut();
        let (name, record) = all.find(|(_, record)| record.running().is_some_and(|run| run.id == id))?;
        Some((name.clone(), record))
    }

    /// Fails the pod, unless it is ending anyway. Then only the time can get shorter.
    pub(crate) fn kill(&mut self, pod: &Pod, kill: Kill, now: Timestamp) {
        let deadline = after(now, grace_period(pod).min(kill.max_grace_period.unwrap_or(i64::MAX)));
        if let Some(termination) = &mut self.termination {
            termination.deadline = termination.deadline.min(deadline);
            return;
        }
        self.warn(None, &kill.failure.reason, Some(&kill.failure.message));
        let Kill { failure, disruption, .. } = kill;
        self.termination =
            Some(Termination { deadline, failure: Some(failure), disruption, torn_down: false });
    }

    /// Stops the containers with their grace period, and runs them again in a new sandbox: this one has lost its network.
    pub fn replace_sandbox(&mut self, pod: &Pod, now: Timestamp) {
        let seconds = grace_period(pod);
        self.transient.replacement_deadline.get_or_insert(after(now, seconds));
        self.interrupt(
            pod,
            "Pod was terminated because its address is no longer valid on the node.",
            seconds,
            now,
        );
    }

    fn shutdown(&mut self, pod: &Pod, seconds: i64, now: Timestamp) {
        self.transient.shutdown_deadline.get_or_insert(after(now, grace_period(pod).min(seconds)));
        self.interrupt(pod, "Pod was terminated in response to imminent node shutdown.", seconds, now);
    }

    /// A container that exits with 0 on its stop signal has not completed its work. If it may not run again, its pod
    /// fails.
    fn interrupt(&mut self, pod: &Pod, message: &str, seconds: i64, now: Timestamp) {
        let is_lost = |member: &Member| {
            member.role != Role::Ephemeral
                && !member.restarts_after(1)
                && self.running(member.name()).is_some()
        };
        if members(pod).iter().any(is_lost) {
            let failure = Failure::new("Terminated", message);
            self.kill(pod, Kill { failure, max_grace_period: Some(seconds), disruption: true }, now);
        }
    }

    /// The image of a volume is waited for like that of a container: a registry is not asked every few seconds.
    fn volumes_ready(&mut self, result: Result<(), Failure>, now: Timestamp) {
        let mut pulls = self.transient.volumes.backoff;
        self.transient.volumes.finish(result.clone().map_err(|failure| failure.message), now);
        self.transient.volume_image = None;
        let Err(failure) = result else { return };
        if !IMAGE_ERRORS.contains(&failure.reason.as_str()) {
            return self.warn(None, &failure.reason, Some(&failure.message));
        }
        self.warn(None, "FailedMount", Some(&failure.message));
        pulls.fail(backoff::CONTAINER, now);
        self.transient.volumes.backoff = pulls;
        let show_backoff_at = (failure.reason == "ErrImagePull").then(|| after(now, PULL_ERROR_SHOWN));
        self.transient.volume_image = Some((failure, show_backoff_at));
    }

    fn sandbox_created(&mut self, result: Result<Vec<IpAddr>, String>, now: Timestamp) {
        let result = result.map_err(|error| format!("Failed to create pod sandbox: {error}"));
        self.warn(None, "FailedCreatePodSandBox", result.as_ref().err());
        let result = result.map(|ips| {
            self.ips = ips;
            self.sandbox = Some(std::mem::take(&mut self.transient.resizing_to));
        });
        self.transient.sandbox.finish(result, now);
    }

    pub(crate) fn sandbox_lost(&mut self, now: Timestamp) {
        // A pod that is being torn down loses nothing, and its last status keeps its addresses.
        if self.sandbox.take().is_none() || (self.is_terminating() && self.is_stopped()) {
            return;
        }
        self.ips.clear();
        self.transient.sandbox = Operation::default();
        if self.termination.is_none() {
            let message = "Pod sandbox changed, it will be killed and re-created.";
            self.transient.records.push(Record::normal(None, "SandboxChanged", message));
        }
        for record in self.containers.values_mut() {
            // A start whose end was not seen may have run.
            if record.launch.step != Step::Starting {
                record.promote(now);
            }
            record.exited(Exit::unknown(now));
            // It is not the containers' fault.
            record.restart_backoff = Backoff::default();
            record.waiting = None;
            for instance in record.current.iter_mut().chain(&mut record.starting) {
                instance.outlived_sandbox = true;
                instance.removed = true;
            }
        }
    }

    fn started(&mut self, id: &str, result: Result<Timestamp, Failure>, now: Timestamp) {
        let mut all = self.containers.iter_mut();
        let found = all.find(|(_, record)| record.starting.as_ref().is_some_and(|run| run.id == id));
        let Some((name, record)) = found else { return };
        let name = name.clone();
        match result {
            Ok(started_at) => {
                record.launch = Launch::default();
                record.promote(started_at);
                if record.running().is_some_and(|instance| instance.outlived_sandbox) {
                    record.exited(Exit::unknown(now));
                }
            }
            Err(failure) => {
                record.starting = None;
                record.launch.step = Step::Idle;
                record.launch.backoff.fail(backoff::SETUP, now);
                let message = format!("Error: {}", failure.message);
                record.waiting = Some(failure);
                self.warn(Some(&name), "Failed", Some(&message));
            }
        }
    }

    fn hook_finished(&mut self, pod: &Pod, id: &str, hook: Hook, result: Result<(), String>, now: Timestamp) {
        let Some((name, record)) = self.by_running_id(id) else { return };
        let Some(instance) = record.running_mut() else { return };
        let reason = match (hook, &mut instance.stop) {
            (Hook::PreStop, Some(stop)) => {
                stop.pre_stop_done = true;
                "FailedPreStopHook"
            }
            (Hook::PostStart, None) => {
                instance.post_start_done = result.is_ok();
                "FailedPostStartHook"
            }
            // The container's stop has overtaken its postStart hook.
            (Hook::PostStart, Some(_)) | (Hook::PreStop, None) => return,
        };
        instance.hook_in_flight = false;
        let Err(error) = result else { return };
        let message = format!("{hook:?} hook of container {name} in pod {} failed: {error}", describe(pod));
        self.warn(Some(&name), reason, Some(&message));
        if hook == Hook::PostStart {
            self.stop_container(&name, after(now, grace_period(pod)), false, reason);
        }
    }

    fn probed(&mut self, pod: &Pod, id: &str, kind: ProbeKind, result: ProbeResult, now: Timestamp) {
        let members = members(pod);
        let Some((name, record)) = self.by_running_id(id) else { return };
        let member = members.iter().find(|member| member.name() == name);
        let (Some(probe), Some(instance)) = (member.and_then(|one| kind.of(&one.spec)), record.running_mut())
        else {
            return;
        };
        let outcome = instance.probed(probe, kind, result, now);
        self.warn(Some(&name), "Unhealthy", outcome.message.as_ref());
        if outcome.kill {
            let grace = probe.termination_grace_period_seconds.unwrap_or_else(|| grace_period(pod));
            let kind = format!("{kind:?}").to_lowercase();
            let message = format!("Container {name} failed {kind} probe, will be restarted");
            self.stop_container(&name, after(now, grace), false, &message);
        }
    }
}

impl Operation {
    pub(crate) fn finish(&mut self, result: Result<(), String>, now: Timestamp) {
        self.in_flight = false;
        self.done = result.is_ok();
        self.error = result.err();
        match self.done {
            true => self.backoff = Backoff::default(),
            false => self.backoff.fail(backoff::SETUP, now),
        }
    }
}

impl ContainerRecord {
    fn image_pulled(&mut self, image: &str, result: Result<PulledImage, Failure>, now: Timestamp) {
        if self.launch.step != Step::Pulling || self.launch.image != image {
            return;
        }
        match result {
            Ok(image) => self.launch.step = Step::Pulled(image),
            Err(failure) => {
                self.launch.step = Step::Idle;
                self.launch.backoff.fail(backoff::CONTAINER, now);
                let pulled = failure.reason == "ErrImagePull";
                self.launch.show_backoff_at = pulled.then(|| after(now, PULL_ERROR_SHOWN));
                self.waiting = Some(failure);
            }
        }
    }

    /// Makes the run that was being started the current one.
    fn promote(&mut self, started_at: Timestamp) {
        let Some(mut instance) = self.starting.take() else { return };
        instance.started_at = started_at;
        let before = self.current.replace(instance);
        self.previous = before.and_then(|before| Some((before.id, before.exit?)));
        self.waiting = None;
    }

    /// The first restart is at once: a back-off without a delay.
    fn exited(&mut self, mut exit: Exit) {
        let Some(instance) = self.running_mut() else { return };
        if exit.reason != "StartError" {
            exit.started_at = instance.started_at;
        }
        if instance.superseded {
            RESTARTING_ALL.clone_into(&mut exit.reason);
        }
        let long_run = after(instance.started_at, BACKOFF_RESET) <= exit.finished_at;
        let replaced = instance.stop.as_ref().is_some_and(|stop| stop.replace);
        let finished_at = exit.finished_at;
        instance.exit = Some(exit);
        instance.ready = false;
        instance.started = false;
        if replaced {
            self.restart_backoff = Backoff::default();
        } else if long_run || self.restart_backoff == Backoff::default() {
            self.restart_backoff = Backoff { delay: 0, until: finished_at };
        } else {
            self.restart_backoff.fail(backoff::CONTAINER, finished_at);
        }
    }
}
