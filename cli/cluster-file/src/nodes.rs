//! Gives a node the labels, taints and registries of the file. What the owner has set with kubectl stays.

use anyhow::{Context, Result};
use http::Method;
use serde_json::{Map, Value, json};

use crate::api::Api;
use crate::file::{Machine, RegistryFiles, Taint};
use crate::health::retry;
use crate::host::Host;
use crate::plan::NodeChange;
use crate::state::{self, FIELD_MANAGER, MANAGED_TAINTS};

pub(crate) async fn change(api: &Api, machine: &Machine, change: &NodeChange) -> Result<()> {
    let path = format!("/api/v1/nodes/{}", machine.name);
    let uid = api.get(&path).await?["metadata"]["uid"].as_str().context("it is not a node")?.to_owned();
    // Others write the Node too, and each of their changes makes the patch fail.
    retry("its Node to accept the change", async || {
        api.patch(&path, &patch(&api.get(&path).await?, machine, change)).await
    })
    .await?;
    // With the UID, this cannot create a Node that has just been deleted.
    let metadata = json!({"name": machine.name, "uid": uid, "labels": machine.labels});
    let object = json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata});
    let path = format!("{path}?fieldManager={FIELD_MANAGER}&force=true");
    api.request(Method::PATCH, &path, Some(("application/apply-patch+yaml", &object))).await.map(drop)
}

/// Sets the taints, and removes labels. A server-side apply would leave a label that the agent or kubectl has set too.
fn patch(node: &Value, machine: &Machine, change: &NodeChange) -> Value {
    let parse = |taint: &Value| serde_json::from_value::<Taint>(taint.clone()).ok();
    let stays = |taint: Taint| {
        let mut ours = machine.taints.iter().chain(&change.removed_taints);
        machine.taints.contains(&taint) || !ours.any(|it| it.collides_with(&taint))
    };
    // A taint that stays keeps its `timeAdded`.
    let mut taints = Vec::from_iter(
        state::items(&node["spec"]["taints"]).filter(|it| parse(it).is_none_or(stays)).cloned(),
    );
    let present = Vec::from_iter(taints.iter().filter_map(parse));
    taints.extend(machine.taints.iter().filter(|it| !present.contains(it)).map(|it| json!(it)));
    let metadata = json!({
        "resourceVersion": node["metadata"]["resourceVersion"],
        "labels": Map::from_iter(change.removed_labels.iter().map(|key| (key.clone(), Value::Null))),
        "annotations": {MANAGED_TAINTS: state::list_value(&machine.taints)},
    });
    json!({"metadata": metadata, "spec": {"taints": taints}})
}

/// Without `files`, removes what an earlier run has written. The agent reads the files for each pull.
pub(crate) async fn write_registries(host: &Host, files: Option<&RegistryFiles>) -> Result<()> {
    let Some(files) = files else { return host.call(&["remove_registries"]).await.map(drop) };
    for (name, content) in &files.certificates {
        host.call_with(&["write_certificate", name], content).await?;
    }
    host.call_with(&["write_registries", &files.sum()], files.configuration.as_bytes()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::file::ClusterFile;

    #[test]
    fn only_the_taints_of_the_file_change() {
        let text = "{name: x, machines: [{name: a, ssh: a, role: server, taints: ['gpu=2:NoSchedule', 'slow:NoExecute']}]}";
        let file = ClusterFile::parse(text, Path::new("")).unwrap();
        let taint = |key, effect| json!({"key": key, "effect": effect, "timeAdded": "2026-01-01T00:00:00Z"});
        let kept = [taint("slow", "NoExecute"), taint("old", "NoExecute"), taint("by-hand", "NoSchedule")];
        let taints = [&kept[..], &[taint("old", "NoSchedule"), taint("gpu", "NoSchedule")]].concat();
        let node = json!({"metadata": {"resourceVersion": "7"}, "spec": {"taints": taints}});
        let (removed_labels, removed_taints) =
            (["disk".to_owned()].into(), [Taint::parse("old:NoSchedule").unwrap()].into());
        let change = NodeChange { machine: 0, reasons: Vec::new(), removed_labels, removed_taints };
        let annotations = json!({MANAGED_TAINTS: "gpu=2:NoSchedule,slow:NoExecute"});
        let taints = [&kept[..], &[json!({"key": "gpu", "value": "2", "effect": "NoSchedule"})]].concat();
        assert_eq!(
            patch(&node, &file.machines[0], &change),
            json!({
                "metadata": {"resourceVersion": "7", "labels": {"disk": null}, "annotations": annotations},
                "spec": {"taints": taints},
            })
        );
    }
}
