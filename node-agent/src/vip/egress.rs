//! Makes `egress: required` hold from the first packet of a pod that this agent starts.
//!
//! A VipGuard lists a pod only after its address has gone through its status and an EndpointSlice, and by then it runs.
//! So the node matches the Services' selectors itself, and guards the pod before its first container starts.

mod starting;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, Service};
use litek8s_client::{Client, Selector};
use litek8s_crds::names;
use litek8s_daemon::files;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::owner::Event;
use starting::{Requirement, StartingPod};
pub(crate) use starting::{StartingPods, Update};

/// The requirements as last listed. With them, other pods start after a reboot while the API is away.
const FILE: &str = "required-egress.json";
/// How long a pod waits for the list of Services before the saved requirements are used.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a pod waits for its guard. The kubelet tries again after that.
const GUARD_TIMEOUT: Duration = Duration::from_secs(20);

/// Holds a pod back until it is guarded, if a Service requires that.
#[derive(Clone)]
pub(crate) struct EgressGate {
    known: watch::Receiver<Known>,
    owner: mpsc::Sender<Event>,
}

#[derive(Default)]
struct Known {
    requirements: Option<Vec<Requirement>>,
    /// Whether they are from the API and not from the file.
    listed: bool,
}

impl EgressGate {
    /// The gate, and the task that follows the Services for it.
    pub(super) fn new(
        client: Client,
        state_dir: &Path,
        owner: mpsc::Sender<Event>,
    ) -> (Self, impl Future<Output = ()> + use<>) {
        let (known_tx, known) = watch::channel(Known::default());
        (Self { known, owner: owner.clone() }, follow(client, state_dir.join(FILE), owner, known_tx))
    }

    /// Returns once the pod with these addresses may start.
    ///
    /// # Errors
    /// When it has to be guarded and is not yet; the text is for the pod's status.
    pub(crate) async fn admit(&self, pod: &Pod, addresses: &[IpAddr]) -> Result<(), String> {
        let mut known = self.known.clone();
        let _ = timeout(LIST_TIMEOUT, known.wait_for(|known| known.listed)).await.map(drop);
        let pod = StartingPod::new(pod, addresses);
        let is_selected =
            known.borrow().requirements.as_ref().map(|all| all.iter().any(|one| one.selects(&pod)));
        if !is_selected.ok_or("the node has not listed the Services that require egress yet")? {
            return Ok(());
        }
        let (guarded_tx, guarded) = oneshot::channel();
        let guard = async {
            self.owner.send(Event::Egress(Update::Starting(pod), Some(guarded_tx))).await.ok()?;
            guarded.await.ok()
        };
        timeout(GUARD_TIMEOUT, guard).await.ok().flatten().ok_or_else(|| {
            "a Service requires egress for this pod, and the node cannot guard it yet; see the agent's log".to_owned()
        })
    }

    /// Ends the node's own guard of a pod whose addresses are about to be released.
    pub(crate) async fn release(&self, uid: &str) {
        if self.known.borrow().requirements.as_ref().is_none_or(|all| !all.is_empty()) {
            // Without the owner, nothing is left to end.
            let _ = self.owner.send(Event::Egress(Update::Stopped(uid.to_owned()), None)).await;
        }
    }
}

async fn follow(client: Client, file: PathBuf, owner: mpsc::Sender<Event>, known: watch::Sender<Known>) {
    // The owner gets them before any pod that the gate matches with them.
    let publish = async |requirements: Vec<Requirement>, listed| {
        let _ = owner.send(Event::Egress(Update::Required(requirements.clone()), None)).await;
        known.send_replace(Known { requirements: Some(requirements), listed });
    };
    let text = files::read_if_exists(&file).ok().flatten();
    let mut saved: Option<Vec<Requirement>> = text.and_then(|text| serde_json::from_str(&text).ok());
    if let Some(saved) = saved.clone() {
        publish(saved, false).await;
    }
    let label = format!("{}={}", names::LABEL_EGRESS, names::REQUIRED);
    let mut services = client.watch::<Service>(Selector::all().labels(&label));
    loop {
        services.next().await;
        let requirements: Vec<_> = services.objects().iter().filter_map(|one| Requirement::of(one)).collect();
        let is_new = saved.as_ref() != Some(&requirements);
        if is_new || !known.borrow().listed {
            publish(requirements.clone(), true).await;
        }
        if is_new {
            let (path, content) = (file.clone(), serde_json::to_vec(&requirements).unwrap_or_default());
            let written = tokio::task::spawn_blocking(move || save(&path, &content)).await;
            if let Ok(Err(error)) = written {
                tracing::warn!(file = %file.display(), %error, "failed to save the Services that require egress, continuing");
            }
            saved = Some(requirements);
        }
    }
}

fn save(file: &Path, content: &[u8]) -> std::io::Result<()> {
    file.parent().map(files::private_directory).transpose()?;
    files::write_private(file, content)
}

/// Removes the saved requirements.
pub(super) fn forget(state_dir: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(state_dir.join(FILE)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(app: &str) -> Pod {
        serde_json::from_value(json!({"metadata": {"namespace": "shop", "uid": app, "labels": {"app": app}}}))
            .unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn without_the_api_only_pods_that_no_saved_requirement_selects_start() {
        let (directory, (client, _driver)) = (tempfile::tempdir().unwrap(), Client::new("n1"));
        let (owner, mut events) = mpsc::channel(8);
        let open = || {
            let (gate, follow) = EgressGate::new(client.clone(), directory.path(), owner.clone());
            tokio::spawn(follow);
            gate
        };
        let address = [[10, 42, 0, 5].into()];
        assert!(open().admit(&pod("other"), &address).await.unwrap_err().contains("has not listed"));

        let saved = json!([{"namespace": "shop", "selector": {"app": "web"}, "if_default_balancer": false}]);
        std::fs::write(directory.path().join(FILE), saved.to_string()).unwrap();
        let gate = open();
        assert_eq!(gate.admit(&pod("other"), &address).await, Ok(()));
        assert!(gate.admit(&pod("web"), &address).await.unwrap_err().contains("cannot guard it yet"));
        assert!(matches!(events.try_recv(), Ok(Event::Egress(Update::Required(_), None))));
        assert!(matches!(events.try_recv(), Ok(Event::Egress(Update::Starting(_), Some(_)))));
    }
}
