//! What a node knows of one pod. Fields that serde skips are in flight or derived: a restarted agent begins them again.

use std::collections::BTreeMap;
use std::net::IpAddr;

use data_encoding::HEXLOWER;
use k8s_openapi::api::core::v1::{ContainerStatus, LinuxContainerUser, Pod, ResourceRequirements};
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::backoff::Backoff;
use crate::probe::Probes;
use crate::resize::{Limits, Resources};
use crate::{Exit, Failure, PulledImage, Record};

/// The state of a pod on its node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PodState {
    pub(crate) start_time: Timestamp,
    pub(crate) sandbox: Option<Sandbox>,
    /// The addresses of the newest sandbox. They stay in the status of a finished pod.
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) containers: BTreeMap<String, ContainerRecord>,
    pub(crate) termination: Option<Termination>,
    #[serde(skip)]
    pub(crate) transient: Transient,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Transient {
    pub(crate) volumes: Operation,
    /// Why a volume's image is missing, and when `ErrImagePull` gives way to `ImagePullBackOff`.
    pub(crate) volume_image: Option<(Failure, Option<Timestamp>)>,
    /// How far each long pull is, by the field path of its container or volume.
    pub(crate) pulls: BTreeMap<String, String>,
    pub(crate) sandbox: Operation,
    pub(crate) resize: Operation,
    /// The sandbox as the creation or the resize in flight leaves it.
    pub(crate) resizing_to: Sandbox,
    pub(crate) teardown: Operation,
    /// Why the pod cannot run on this node.
    pub(crate) refusal: Option<Failure>,
    /// By when the containers have to stop, because the machine does.
    pub(crate) shutdown_deadline: Option<Timestamp>,
    /// By when they have to stop, because the pod gets another sandbox.
    pub(crate) replacement_deadline: Option<Timestamp>,
    /// Events that the next sync hands out.
    pub(crate) records: Vec<Record>,
}

/// An action that is repeated until it succeeds.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Operation {
    pub(crate) in_flight: bool,
    pub(crate) done: bool,
    pub(crate) error: Option<String>,
    pub(crate) backoff: Backoff,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sandbox {
    /// The containers' resources from which the limits of the pod's cgroup were computed.
    pub(crate) resources: Resources,
    /// Those of the pod as a whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pod_level: Option<ResourceRequirements>,
}

/// The pod is ending for good.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Termination {
    pub(crate) deadline: Timestamp,
    /// Why the node failed the pod. Without it, the exit codes decide the phase.
    pub(crate) failure: Option<Failure>,
    /// Whether the failure is not the pod's fault.
    pub(crate) disruption: bool,
    pub(crate) torn_down: bool,
}

/// One container of the spec, over all its runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ContainerRecord {
    pub(crate) current: Option<Instance>,
    /// The ID and the exit of the run before `current`.
    pub(crate) previous: Option<(String, Exit)>,
    /// The run that is being started. It is stored before, so that a restarted agent recognises the container.
    pub(crate) starting: Option<Instance>,
    pub(crate) waiting: Option<Failure>,
    pub(crate) restart_backoff: Backoff,
    #[serde(skip)]
    pub(crate) launch: Launch,
}

/// The way from a container that is to run to its start.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Launch {
    pub(crate) step: Step,
    /// The image of the spec that `step` and `backoff` are about.
    pub(crate) image: String,
    pub(crate) backoff: Backoff,
    /// When `ErrImagePull` gives way to `ImagePullBackOff`.
    pub(crate) show_backoff_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) enum Step {
    #[default]
    Idle,
    Pulling,
    Pulled(PulledImage),
    Starting,
}

/// One run of a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Instance {
    /// See [`container_id`].
    pub id: String,
    /// The number of runs before this one.
    pub restart_count: i32,
    /// The image as the spec named it.
    pub(crate) spec_image: String,
    /// The image that it runs.
    pub image: PulledImage,
    pub(crate) resources: Option<ResourceRequirements>,
    /// The pod's limits that it has for lack of its own; `None` in the state of a release that did not record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) inherited_limits: Option<Limits>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<LinuxContainerUser>,
    /// When its process started.
    pub started_at: Timestamp,
    /// How it ended; `None` while it runs.
    pub exit: Option<Exit>,
    /// Whether its sandbox is gone. Init containers run again in the next one.
    pub(crate) outlived_sandbox: bool,
    /// Whether `RestartAllContainers` has given it up: the container runs again, whatever its restart policy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) superseded: bool,
    pub(crate) post_start_done: bool,
    /// Whether its startup probe has succeeded.
    pub(crate) started: bool,
    pub(crate) ready: bool,
    pub(crate) stop: Option<Stop>,
    #[serde(skip)]
    pub(crate) hook_in_flight: bool,
    #[serde(skip)]
    pub(crate) removed: bool,
    #[serde(skip)]
    pub(crate) probes: Probes,
}

/// A running container is being stopped.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stop {
    pub(crate) deadline: Timestamp,
    /// Whether it runs again at once, whatever the restart policy: its spec has changed, or the machine stops.
    pub(crate) replace: bool,
    pub(crate) pre_stop_done: bool,
    /// When SIGKILL is due; `None` until the stop signal was sent.
    pub(crate) kill_at: Option<Timestamp>,
    /// How often this agent has sent SIGKILL.
    #[serde(skip)]
    pub(crate) kills: u32,
}

/// The ID of one run of a container: 64 hexadecimal digits, as log shippers expect.
pub fn container_id(pod_uid: &str, container: &str, restart_count: i32) -> String {
    HEXLOWER.encode(&Sha256::digest(format!("{pod_uid}/{container}/{restart_count}")))
}

impl PodState {
    /// The state of a pod of which the node has stored nothing. What its status says of earlier runs still holds:
    /// restart counts go on, and a container that has completed does not run again.
    pub fn new(pod: &Pod, now: Timestamp) -> Self {
        let status = pod.status.clone().unwrap_or_default();
        let statuses =
            [status.init_container_statuses, status.container_statuses, status.ephemeral_container_statuses];
        let containers = statuses.into_iter().flatten().flatten().filter_map(|status| {
            let current = Some(earlier_run(pod, &status, now)?);
            Some((status.name, ContainerRecord { current, ..ContainerRecord::default() }))
        });
        Self {
            start_time: status.start_time.map_or(now, |time| time.0),
            sandbox: None,
            ips: Vec::new(),
            containers: containers.collect(),
            termination: None,
            transient: Transient::default(),
        }
    }

    /// The addresses of the pod; none on the host's network.
    pub fn ips(&self) -> &[IpAddr] {
        &self.ips
    }

    /// The first address of a sandbox that is meant to stay.
    pub fn needed_address(&self) -> Option<IpAddr> {
        let stays =
            self.has_sandbox() && !self.is_terminating() && self.transient.replacement_deadline.is_none();
        self.ips.first().copied().filter(|_| stays)
    }

    /// Whether the pod had a sandbox when it was last observed.
    pub fn has_sandbox(&self) -> bool {
        self.sandbox.is_some()
    }

    /// The newest run of each container that has had one.
    pub fn instances(&self) -> impl Iterator<Item = (&str, &Instance)> {
        self.containers.iter().filter_map(|(name, record)| Some((name.as_str(), record.current.as_ref()?)))
    }

    /// The runs that are being started, or were when the state was stored.
    pub fn starting(&self) -> impl Iterator<Item = (&str, &Instance)> {
        self.containers.iter().filter_map(|(name, record)| Some((name.as_str(), record.starting.as_ref()?)))
    }

    /// Notes for the status as whom the run `id` is being started.
    pub fn set_user(&mut self, id: &str, user: LinuxContainerUser) {
        let mut starting = self.containers.values_mut().filter_map(|record| record.starting.as_mut());
        if let Some(run) = starting.find(|run| run.id == id) {
            run.user = Some(user);
        }
    }

    /// Gives up the starts of a stored state that have left no container. They are made again, with the same IDs.
    pub fn forget_starts(&mut self) {
        self.containers.values_mut().for_each(|record| record.starting = None);
    }

    /// Whether no container runs or is being started.
    pub fn is_stopped(&self) -> bool {
        self.containers.values().all(|record| record.running().is_none() && record.starting.is_none())
    }

    /// Whether the pod is ending for good, or has.
    pub fn is_terminating(&self) -> bool {
        self.termination.is_some()
    }

    /// Whether the pod has ended and holds nothing of the node but its logs.
    pub fn is_finished(&self) -> bool {
        self.termination.as_ref().is_some_and(|termination| termination.torn_down)
    }

    pub(crate) fn current(&self, container: &str) -> Option<&Instance> {
        self.containers.get(container)?.current.as_ref()
    }

    pub(crate) fn running(&self, container: &str) -> Option<&Instance> {
        self.containers.get(container)?.running()
    }
}

impl ContainerRecord {
    pub(crate) fn running(&self) -> Option<&Instance> {
        self.current.as_ref().filter(|instance| instance.exit.is_none())
    }

    pub(crate) fn running_mut(&mut self) -> Option<&mut Instance> {
        self.current.as_mut().filter(|instance| instance.exit.is_none())
    }
}

/// The run that a container's status tells of. If it was running, nobody has seen it end.
fn earlier_run(pod: &Pod, status: &ContainerStatus, now: Timestamp) -> Option<Instance> {
    let state = status.state.clone().unwrap_or_default();
    let last = status.last_state.clone().unwrap_or_default();
    let (started_at, exit) = match state.running {
        Some(running) => (running.started_at, Exit::unknown(now)),
        None => {
            let ended = state.terminated.or(last.terminated)?;
            let exit = Exit {
                code: ended.exit_code,
                reason: ended.reason.unwrap_or_default(),
                message: ended.message.unwrap_or_default(),
                started_at: Timestamp::UNIX_EPOCH,
                finished_at: ended.finished_at.map_or(now, |time| time.0),
            };
            (ended.started_at, exit)
        }
    };
    let started_at = started_at.map_or(now, |time| time.0);
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    Some(Instance {
        id: container_id(uid, &status.name, status.restart_count),
        restart_count: status.restart_count,
        spec_image: status.image.clone(),
        image: PulledImage { name: status.image.clone(), digest: status.image_id.clone(), id: String::new() },
        started_at,
        exit: Some(Exit { started_at, ..exit }),
        outlived_sandbox: true,
        removed: true,
        ..Instance::default()
    })
}
