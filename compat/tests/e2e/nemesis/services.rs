//! Services that are created and deleted through all servers at the same time. No two of them may ever have the same
//! address or port, and those of a deleted one must become available again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_checker::claims;
use litek8s_checker::history::{Answer, Kind, Version};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::Arena;
use super::clients::Endpoint;
use super::recorder::Recorder;

/// The number of Services that each client keeps.
const KEPT: usize = 3;
/// The pause between two requests.
const PAUSE: Duration = Duration::from_millis(100);

/// The clients that create Services.
pub(super) struct Claims {
    path: String,
    at: Endpoint,
    making: Vec<JoinHandle<()>>,
    recorder: Recorder,
}

impl Claims {
    pub(super) fn start(arena: &Arena, namespace: &str, from: Version, end: &Arc<AtomicBool>) -> Self {
        let path = format!("/api/v1/namespaces/{namespace}/services");
        let make = |at: &Endpoint| arena.inside.spawn(make(at.clone(), path.clone(), end.clone()));
        let making = arena.servers.iter().map(make).collect();
        let recorder = Recorder::start(arena, &path, from, given);
        Self { path, at: arena.balanced.clone(), making, recorder }
    }

    /// Checks that every address and port belonged to one Service at a time, and that released ones are available
    /// again.
    pub(super) async fn check(self) -> Result<()> {
        for client in self.making {
            client.await?;
        }
        let log = self.recorder.finish().await?;
        claims::check(&log)?;
        // Only the last event of an address counts: it may have been given out again.
        let mut seen = BTreeSet::new();
        let last = log.iter().rev().filter(|event| seen.insert(event.content.split(' ').next()));
        let gone: Vec<_> = last.filter(|event| event.kind == Kind::Deleted).take(KEPT).collect();
        ensure!(!gone.is_empty(), "nobody deleted a Service");
        for event in gone {
            let address = event.content.split(' ').next();
            let mut object = service();
            object["spec"]["clusterIP"] = json!(address);
            let made = self.at.call("POST", &self.path, &object).await;
            ensure!(made.is_ok(), "{address:?} of {} is not to be had again: {made:?}", event.key);
        }
        println!("{} events of Services", log.len());
        Ok(())
    }
}

fn service() -> Value {
    json!({"metadata": {"generateName": "claims-"}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}})
}

/// The IP address and the node port of a Service.
fn given(service: &Value) -> String {
    let port = &service["spec"]["ports"][0]["nodePort"];
    format!("{} {port}", service["spec"]["clusterIP"].as_str().unwrap_or_default())
}

/// Creates Services, and deletes the oldest ones.
async fn make(at: Endpoint, path: String, end: Arc<AtomicBool>) {
    let mut kept: Vec<String> = Vec::new();
    while !end.load(Ordering::Relaxed) {
        if let Ok(made) = at.call("POST", &path, &service()).await {
            kept.extend(made["metadata"]["name"].as_str().map(str::to_owned));
        }
        // It is not found if the answer to an earlier attempt was lost.
        if kept.len() > KEPT
            && let Ok(_) | Err(Answer::NotFound) =
                at.call("DELETE", &format!("{path}/{}", kept[0]), &json!({})).await
        {
            kept.remove(0);
        }
        tokio::time::sleep(PAUSE).await;
    }
}
