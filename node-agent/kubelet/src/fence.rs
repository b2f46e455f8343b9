//! The node's side of fencing: a pod that asks for it runs only with a lease.
//!
//! ```text
//! renewals (one for the node) ─► holder (one for each pod) ─► the sandbox's lease
//!                                   ▲ Input    ▼ Output: the pod's condition, and what may start
//!                                   the pod's worker
//! ```
//!
//! The lease is a timer that the pod's supervisor and a child of that enforce, so it also ends while the agent is
//! stalled. Killing the pod does not free its storage. The agent unmounts its volumes in the time until the release,
//! but the leader does not wait for that, because it cannot learn of it.

mod holder;
mod obstacle;
mod release;

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};
use kube::ResourceExt;
use litek8s_protocol::fence::{ANNOTATION_FENCE, is_acknowledged};
use litek8s_runtime::Sandbox;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use crate::host::Host;
use crate::pod::Source;
use crate::volumes::PodVolumes;
use holder::Holder;

/// What the worker knows of its pod.
#[derive(Clone)]
pub(crate) struct Input {
    pub(crate) pod: Arc<Pod>,
    pub(crate) source: Source,
    pub(crate) sandbox: Option<Sandbox>,
    pub(crate) volumes: PodVolumes,
    /// Whether this agent has set them up.
    pub(crate) has_volumes: bool,
}

impl Input {
    /// Whether the leader may be counting on a fence, or a supervisor is enforcing one.
    fn was_fenced(&self) -> bool {
        is_acknowledged(&self.pod) || self.has_lease()
    }

    fn has_lease(&self) -> bool {
        self.sandbox.as_ref().is_some_and(Sandbox::has_lease)
    }
}

struct Output {
    permit: Permit,
    /// `None` leaves the one that the pod has.
    condition: Option<PodCondition>,
}

/// How far a pod may get.
enum Permit {
    /// It may have been replaced.
    Nothing,
    Volumes,
    /// Containers may start in this sandbox, which has a lease.
    Leased(Sandbox),
    Unfenced,
}

/// A worker's handle on the fence of its pod. Dropping it ends the renewals, and not the lease.
pub(crate) struct Fence {
    input: watch::Sender<Input>,
    output: watch::Receiver<Output>,
    _holder: AbortOnDropHandle<()>,
}

impl Fence {
    /// `None` for a pod that has nothing to do with fencing.
    pub(crate) fn start(host: &Arc<Host>, input: Input) -> Option<Self> {
        if !input.was_fenced() && !input.pod.annotations().contains_key(ANNOTATION_FENCE) {
            return None;
        }
        let permit = if input.was_fenced() && !input.has_lease() { Permit::Nothing } else { Permit::Volumes };
        let (sender, output) = watch::channel(Output { permit, condition: None });
        let holder = Holder::new(host.clone(), input.clone(), sender);
        let (input, inputs) = watch::channel(input);
        let holder = tokio::spawn(holder.run(inputs).in_current_span());
        Some(Self { input, output, _holder: AbortOnDropHandle::new(holder) })
    }

    pub(crate) fn update(&self, input: Input) {
        self.input.send_replace(input);
    }

    /// Completes when there is something new to report. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        if self.output.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// Adds the condition to the node's part of the pod's status.
    pub(crate) fn report(&self, status: &mut PodStatus) {
        status.conditions.get_or_insert_default().extend(self.output.borrow().condition.clone());
    }

    /// Whether the pod waits until a server confirms that it has not been replaced.
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self.output.borrow().permit, Permit::Nothing)
    }

    pub(crate) fn gate(&self) -> Gate {
        Gate(Some(self.output.clone()))
    }
}

/// Where a pod's operations wait for its fence. The default lets all pass.
#[derive(Default)]
pub(crate) struct Gate(Option<watch::Receiver<Output>>);

impl Gate {
    /// Waits until the pod may mount its volumes.
    pub(crate) async fn volumes(&self) {
        self.wait_for(|permit| !matches!(permit, Permit::Nothing)).await;
    }

    /// Waits until containers may start in `sandbox`, or none can because it is dead.
    pub(crate) async fn containers(&self, sandbox: &Sandbox) {
        let mut status = sandbox.status();
        let is_permitted = |permit: &Permit| match permit {
            Permit::Nothing | Permit::Volumes => false,
            Permit::Leased(leased) => leased.is(sandbox),
            Permit::Unfenced => true,
        };
        tokio::select! {
            () = self.wait_for(is_permitted) => {}
            () = async { drop(status.wait_for(|status| !status.alive).await) } => {}
        }
    }

    /// Never returns once the holder has ended without such a permit.
    async fn wait_for(&self, suffices: impl Fn(&Permit) -> bool) {
        let Some(mut output) = self.0.clone() else { return };
        if output.wait_for(|output| suffices(&output.permit)).await.is_err() {
            std::future::pending().await
        }
    }
}
