//! Keeps the FlowSchemas and priority levels that kube-apiserver creates, and the condition that says whether the
//! priority level of a FlowSchema exists.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use litek8s_machinery::object::condition::{self, Condition};
use litek8s_machinery::object::metadata;
use litek8s_store::{Command, ObjectKey, Outcome, Precondition, Rejection, View};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::bootstrap;
use crate::flow_control::{levels, schemas};

/// The pause after a failed write.
const RETRY: Duration = Duration::from_secs(1);
/// The condition of a FlowSchema whose priority level does not exist.
const DANGLING: &str = "Dangling";

/// Handles every change until `over` is cancelled. Every write is bound to `term`.
pub(crate) async fn keep(api: Arc<Api>, term: u64, over: CancellationToken) {
    let (mut of_schemas, mut of_levels) = (api.replica.changes(&schemas()), api.replica.changes(&levels()));
    loop {
        of_schemas.borrow_and_update();
        of_levels.borrow_and_update();
        let retry = match settle(&api, term).await {
            Ok(()) => None,
            Err(error) => {
                tracing::warn!(error, "flow control's objects will be looked at again");
                Some(RETRY)
            }
        };
        tokio::select! {
            () = over.cancelled() => return,
            changed = of_schemas.changed() => if changed.is_err() { return },
            changed = of_levels.changed() => if changed.is_err() { return },
            () = async { match retry {
                Some(retry) => tokio::time::sleep(retry).await,
                None => std::future::pending().await,
            } } => {}
        }
    }
}

async fn settle(api: &Api, term: u64) -> Result<(), String> {
    bootstrap::keep_flow_control(api, term).await.map_err(|error| error.to_string())?;
    for command in told(&api.replica.view(), api.clock.now()) {
        match api.replica.propose(command, Some(term)).await {
            // Another writer was faster. Its change starts the next pass.
            Ok(Outcome::Rejected(
                Rejection::RevisionMismatch { .. } | Rejection::NotFound | Rejection::Fenced,
            )) => {}
            Ok(Outcome::Rejected(other)) => return Err(other.to_string()),
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    Ok(())
}

/// Updates for the FlowSchemas whose condition is out of date.
fn told(view: &View, now: jiff::Timestamp) -> Vec<Command> {
    let all = view.list(&schemas(), None);
    let stale = all.filter_map(|object| {
        let mut value: Value = serde_json::from_slice(&object.json).ok()?;
        let level = value["spec"]["priorityLevelConfiguration"]["name"].as_str()?.to_owned();
        let there = view.get(&ObjectKey::new(levels(), "", &level)).is_some();
        let before = value["status"].clone();
        set_dangling(metadata::object(&mut value, "status"), &level, there, now);
        if value["status"] == before {
            return None;
        }
        value["metadata"].as_object_mut()?.remove("resourceVersion");
        Some(Command::Update {
            key: object.key.clone(),
            object: Bytes::from(value.to_string()),
            precondition: Precondition::at(object.revision),
            claims: Vec::new(),
        })
    });
    stale.collect()
}

fn set_dangling(status: &mut Value, level: &str, there: bool, now: jiff::Timestamp) {
    let about = format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?}");
    let (dangling, reason, why) = if there {
        ("False", "Found", format!("{about} and it exists"))
    } else {
        ("True", "NotFound", format!("{about} but there is no such object"))
    };
    condition::set(status, &Condition { ty: DANGLING, status: dangling, reason, message: &why }, now);
}
