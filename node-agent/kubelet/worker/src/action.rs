//! What the state machine asks its node to do.

use k8s_openapi::jiff::Timestamp;

use crate::ProbeKind;

/// The result of one [`sync`](crate::PodState::sync).
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// To be started after the state was stored. They may run at the same time.
    pub actions: Vec<Action>,
    /// When to sync again if nothing happens before.
    pub wake_at: Option<Timestamp>,
}

/// One operation. `container` is a name in the pod's spec, `id` one run of that container.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are described above")]
pub enum Action {
    /// Prepare the volumes. Answered by `Event::VolumesReady`.
    SetUpVolumes,
    /// Remove what is left of an earlier sandbox, make a new one and connect it. Answered by `Event::SandboxCreated`.
    CreateSandbox,
    /// Make the container's image present, in place of an earlier pull for it. Answered by `Event::ImagePulled`.
    PullImage { container: String },
    /// Abandon the pulls and the preparation of volumes. They are not answered any more.
    CancelPreparation,
    /// Create and start a container from the image that was pulled. Answered by `Event::Started`.
    Start { container: String, id: String, restart_count: i32 },
    /// Run a hook. Answered by `Event::HookFinished`.
    RunHook { container: String, id: String, hook: Hook },
    /// Run a probe once. Answered by `Event::Probed`.
    Probe { container: String, id: String, kind: ProbeKind },
    /// Send the container's stop signal.
    Stop { container: String, id: String },
    /// Send SIGKILL.
    Kill { id: String },
    /// Remove what an exited container has left, except its log.
    Remove { id: String },
    /// Give the pod's cgroup, and these (container, id), the resources of the spec. Answered by `Event::Resized`.
    Resize { containers: Vec<(String, String)> },
    /// Remove the sandbox, its network and the volumes. Answered by `Event::TornDown`.
    TearDown,
    /// Record a Kubernetes Event on the pod.
    Record(Record),
}

/// A lifecycle hook of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    /// `lifecycle.postStart`
    PostStart,
    /// `lifecycle.preStop`
    PreStop,
}

/// A Kubernetes Event, with upstream's reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The container that it is about; `None` for the pod.
    pub container: Option<String>,
    /// Whether its type is `Warning`.
    pub warning: bool,
    /// In CamelCase.
    pub reason: String,
    /// For people.
    pub message: String,
}

impl Record {
    pub(crate) fn normal(container: Option<&str>, reason: &str, message: impl Into<String>) -> Self {
        let container = container.map(str::to_owned);
        Self { container, warning: false, reason: reason.to_owned(), message: message.into() }
    }

    pub(crate) fn warning(container: Option<&str>, reason: &str, message: impl Into<String>) -> Self {
        Self { warning: true, ..Self::normal(container, reason, message) }
    }
}

impl Plan {
    pub(crate) fn push(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(crate) fn record(&mut self, record: Record) {
        self.push(Action::Record(record));
    }

    /// Whether `time` has come. If not, the pod is synced again then.
    pub(crate) fn is_due(&mut self, time: Timestamp, now: Timestamp) -> bool {
        if time > now {
            self.wake_at = Some(self.wake_at.map_or(time, |earlier| earlier.min(time)));
        }
        time <= now
    }
}
