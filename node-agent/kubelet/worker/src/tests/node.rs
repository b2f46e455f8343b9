//! A node that does at once what the state machine asks, as far as a test lets it, and keeps a journal.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::*;

const EPOCH: i64 = 1_800_000_000;

pub(super) struct Node {
    pub(super) pod: Pod,
    pub(super) state: PodState,
    pub(super) status: PodStatus,
    pub(super) now: Timestamp,
    wake_at: Option<Timestamp>,
    /// Names of the containers that run, by ID.
    pub(super) running: BTreeMap<String, String>,
    pub(super) has_sandbox: bool,
    /// Operations (`pull app`, `PreStop app`, `Readiness app`, `volumes`, `start app`) that fail; that never end.
    pub(super) failing: BTreeSet<String>,
    pub(super) hanging: BTreeSet<String>,
    /// Containers that ignore their stop signal.
    pub(super) deaf: BTreeSet<String>,
    journal: Vec<String>,
    pub(super) events: Vec<String>,
}

pub(super) fn container(name: &str, more: Value) -> Value {
    let mut container = json!({"name": name, "image": format!("{name}:1")});
    container.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    container
}

pub(super) fn plain(name: &str) -> Value {
    container(name, json!({}))
}

pub(super) fn sidecar(name: &str) -> Value {
    container(name, json!({"restartPolicy": "Always"}))
}

impl Node {
    /// Nothing happens before the first `sync` or `pass`.
    pub(super) fn new(spec: Value) -> Self {
        let metadata = json!({"name": "web", "namespace": "default", "uid": "u1", "generation": 1});
        let pod: Pod = serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap();
        let now = Timestamp::from_second(EPOCH).unwrap();
        Self {
            state: PodState::new(&pod, now),
            pod,
            status: PodStatus::default(),
            now,
            wake_at: None,
            running: BTreeMap::new(),
            has_sandbox: false,
            failing: BTreeSet::new(),
            hanging: BTreeSet::new(),
            deaf: BTreeSet::new(),
            journal: Vec::new(),
            events: Vec::new(),
        }
    }

    pub(super) fn started(spec: Value) -> Self {
        let mut node = Self::new(spec);
        node.sync();
        node
    }

    pub(super) fn sync(&mut self) {
        let mut results = VecDeque::new();
        for _ in 0..1000 {
            let plan = self.state.sync(&self.pod, self.now);
            self.wake_at = plan.wake_at;
            let host_ips = &["192.0.2.1".parse().unwrap()];
            let previous = Some(&self.status).filter(|status| status.phase.is_some());
            let context = StatusContext { runtime: "crun", host_ips, resize_pending: None, previous };
            self.status = self.state.status(&self.pod, context, self.now);
            for action in plan.actions {
                results.extend(self.execute(action));
            }
            let Some(event) = results.pop_front() else { return };
            self.state.handle(&self.pod, event, self.now);
        }
        panic!("the pod does not come to rest: {:?}", self.journal);
    }

    pub(super) fn handle(&mut self, event: Event) {
        self.state.handle(&self.pod, event, self.now);
        self.sync();
    }

    /// Lets time pass. The pod is synced only when it asked for that.
    pub(super) fn pass(&mut self, seconds: f64) {
        let end = self.now + SignedDuration::from_secs_f64(seconds);
        if self.status.phase.is_none() {
            self.sync();
        }
        while let Some(time) = self.wake_at.filter(|time| *time <= end) {
            assert!(time > self.now, "a timer in the past");
            self.now = time;
            self.sync();
        }
        self.now = end;
    }

    pub(super) fn exit(&mut self, name: &str, code: i32) {
        let id = self.running.iter().find(|(_, running)| *running == name).expect("it runs").0.clone();
        let event = self.end(&id, code).unwrap();
        self.handle(event);
    }

    pub(super) fn delete(&mut self, grace_period: i64) {
        self.pod.metadata.deletion_timestamp = Some(Time(self.now));
        self.pod.metadata.deletion_grace_period_seconds = Some(grace_period);
        self.sync();
    }

    pub(super) fn edit(&mut self, pointer: &str, value: Value) {
        let mut pod = serde_json::to_value(&self.pod).unwrap();
        *pod.pointer_mut(pointer).unwrap() = value;
        self.pod = serde_json::from_value(pod).unwrap();
        self.sync();
    }

    fn reload(&mut self) {
        self.state = serde_json::from_str(&serde_json::to_string(&self.state).unwrap()).unwrap();
    }

    pub(super) fn restart_agent(&mut self) {
        self.reload();
        self.state.forget_starts();
        self.sync();
    }

    pub(super) fn reboot(&mut self) {
        self.running.clear();
        self.has_sandbox = false;
        self.reload();
        self.state.handle(&self.pod, Event::SandboxLost, self.now);
        self.state.forget_starts();
        self.sync();
    }

    /// The starts, hooks and signals since the last call, each with its second.
    pub(super) fn journal(&mut self) -> Vec<String> {
        std::mem::take(&mut self.journal)
    }

    pub(super) fn phase(&self) -> &str {
        self.status.phase.as_deref().unwrap()
    }

    pub(super) fn holds(&self, condition: &str) -> bool {
        self.status.conditions.iter().flatten().any(|one| one.type_ == condition && one.status == "True")
    }

    pub(super) fn container(&self, name: &str) -> &ContainerStatus {
        let status = &self.status;
        let all = [
            &status.init_container_statuses,
            &status.container_statuses,
            &status.ephemeral_container_statuses,
        ];
        all.into_iter().flatten().flatten().find(|status| status.name == name).unwrap()
    }

    /// The state as `kubectl get pods` would name it.
    pub(super) fn reason(&self, name: &str) -> String {
        let state = self.container(name).state.clone().unwrap();
        let reason = state.waiting.map(|one| one.reason).or(state.terminated.map(|one| one.reason));
        reason.map_or("Running".to_owned(), Option::unwrap)
    }

    fn note(&mut self, what: &str) {
        self.journal.push(format!("{} {what}", self.now.as_second() - EPOCH));
    }

    fn outcome(&self, what: &str) -> Option<Result<(), String>> {
        let result = if self.failing.contains(what) { Err(format!("{what} fails")) } else { Ok(()) };
        (!self.hanging.contains(what)).then_some(result)
    }

    fn end(&mut self, id: &str, code: i32) -> Option<Event> {
        self.running.remove(id)?;
        let reason = if code == 0 { "Completed" } else { "Error" }.to_owned();
        let exit = Exit { code, reason, message: String::new(), started_at: self.now, finished_at: self.now };
        Some(Event::Exited { id: id.to_owned(), exit })
    }

    fn execute(&mut self, action: Action) -> Option<Event> {
        match action {
            Action::SetUpVolumes if self.failing.contains("pull volume") => {
                self.note("pull volume");
                Some(Event::VolumesReady(Err(Failure::new("ErrImagePull", "not found"))))
            }
            Action::SetUpVolumes => {
                let result = self.outcome("volumes")?;
                Some(Event::VolumesReady(result.map_err(|error| Failure::new("FailedMount", error))))
            }
            Action::CreateSandbox => {
                assert!(self.running.is_empty(), "a second sandbox");
                let result = self.outcome("sandbox")?;
                self.has_sandbox = result.is_ok();
                Some(Event::SandboxCreated(result.map(|()| vec!["10.42.0.2".parse().unwrap()])))
            }
            Action::PullImage { container } => {
                let image = crate::container(&self.pod, &container).unwrap().image.clone().unwrap();
                let pulled = PulledImage { name: image.clone(), ..PulledImage::default() };
                let result = self.outcome(&format!("pull {image}"))?;
                if result.is_err() {
                    self.note(&format!("pull {image}"));
                }
                let result = result.map(|()| pulled).map_err(|error| Failure::new("ErrImagePull", error));
                Some(Event::ImagePulled { container, image, result })
            }
            Action::Start { container, id, .. } => {
                assert!(self.has_sandbox, "{container} starts without a sandbox");
                assert!(!self.running.values().any(|name| *name == container), "{container} runs twice");
                let result = self.outcome(&format!("start {container}"))?;
                if result.is_ok() {
                    self.note(&format!("start {container}"));
                    self.running.insert(id.clone(), container);
                }
                let failure = |error| Failure::new("CreateContainerConfigError", error);
                Some(Event::Started { id, result: result.map(|()| self.now).map_err(failure) })
            }
            Action::RunHook { container, id, hook } => {
                self.note(&format!("{hook:?} {container}"));
                Some(Event::HookFinished {
                    id,
                    hook,
                    result: self.outcome(&format!("{hook:?} {container}"))?,
                })
            }
            Action::Probe { container, id, kind } => {
                let result = self.outcome(&format!("{kind:?} {container}"))?;
                Some(Event::Probed {
                    id,
                    kind,
                    result: result.map_or_else(ProbeResult::Failure, |()| ProbeResult::Success),
                })
            }
            Action::Stop { container, id } => {
                self.note(&format!("stop {container}"));
                if self.deaf.contains(&container) { None } else { self.end(&id, 0) }
            }
            Action::Kill { id } => {
                self.note(&format!("kill {}", self.running.get(&id)?));
                self.end(&id, 137)
            }
            Action::Remove { id } => {
                assert!(!self.running.contains_key(&id), "a running container is removed");
                None
            }
            Action::Resize { containers } => {
                let names: Vec<String> = containers.into_iter().map(|(name, _)| name).collect();
                self.note(&format!("resize {names:?}"));
                self.outcome("resize").map(Event::Resized)
            }
            Action::CancelPreparation => {
                self.note("cancel");
                None
            }
            Action::TearDown => {
                assert!(self.running.is_empty(), "torn down under {:?}", self.running);
                self.has_sandbox = false;
                self.state.handle(&self.pod, Event::SandboxLost, self.now);
                self.outcome("teardown").map(Event::TornDown)
            }
            Action::Record(record) => {
                self.events.push(record.reason);
                None
            }
        }
    }
}
