//! Where each machine's key is, and so what its disk reveals if it is stolen. Members report on their stores, and agents in
//! their Nodes' condition `SecretsEncrypted`. Nothing is said to be safe that its machine has not reported.
//!
//! # Reasons: Nodes
//!
//! - `ServerKey`, `Tpm`, `KeyOnDisk`: The key of the node's saved Secrets is its server's, is sealed by a TPM, or is
//!   on its disk.
//! - `NotSaved`, `KeyUnavailable`: The node saves no Secrets, or cannot get their key.

use litek8s_command::output::columns;
use litek8s_store::{GroupResource, View};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Report;

const CONDITION: &str = "SecretsEncrypted";
/// The reason of a node that encrypts with the key of its machine's server.
const SERVER_KEY: &str = "ServerKey";

/// What a Node says about the Secrets that it saves for its pods.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeReport {
    pub(super) name: String,
    /// Those of the condition. They are empty if the Node lacks it.
    pub(super) reason: String,
    message: String,
}

impl NodeReport {
    pub(super) fn all(view: &View) -> Vec<Self> {
        let nodes = view.list(&GroupResource::new("", "nodes"), None);
        nodes.filter_map(|node| Self::of(&serde_json::from_slice(&node.json).ok()?)).collect()
    }

    /// `None` for a node that saves nothing, because it runs no pods or has upstream's kubelet.
    fn of(node: &Value) -> Option<Self> {
        let status = &node["status"];
        let condition =
            status["conditions"].as_array().into_iter().flatten().find(|it| it["type"] == CONDITION);
        let runtime = status["nodeInfo"]["containerRuntimeVersion"].as_str().unwrap_or_default();
        if condition.is_none() && !["crun", "runc"].iter().any(|ours| runtime.starts_with(ours)) {
            return None;
        }
        let text = |field: &str| condition.and_then(|it| it[field].as_str()).unwrap_or_default().to_owned();
        let name = node["metadata"]["name"].as_str()?.to_owned();
        Some(Self { name, reason: text("reason"), message: text("message") })
    }

    fn row(&self, name: String) -> [String; 3] {
        let reveals = match self.reason.as_str() {
            "Tpm" | "NotSaved" | "KeyUnavailable" => "no Secret",
            "KeyOnDisk" | "" => "its pods' Secrets",
            _ => "unknown",
        };
        let key = match self.reason.as_str() {
            "" => "not reported: upgrade its agent, which may save Secrets in plain text",
            _ => self.message.trim_start_matches("the key is "),
        };
        [name, reveals.to_owned(), key.to_owned()]
    }
}

fn member_row(name: &str, report: Option<&Report>) -> [String; 3] {
    let (reveals, key) = match report {
        Some(report) if report.generation == 0 => ("all Secrets", "none yet".to_owned()),
        Some(Report { key_file, is_key_apart: Some(false), .. }) => {
            ("all Secrets", format!("in {key_file}, beside the data"))
        }
        Some(Report { key_file, is_key_apart: Some(true), complete, set_aside, .. }) => {
            // What was not rewritten may be from before the encryption.
            let is_safe = *complete && set_aside.is_empty();
            let reveals = if is_safe { "no Secret, unless it has the key" } else { "perhaps older Secrets" };
            (reveals, format!("in {key_file}, on another file system"))
        }
        Some(Report { is_key_apart: None, .. }) | None => ("unknown", "not reported".to_owned()),
    };
    [name.to_owned(), reveals.to_owned(), key]
}

/// A row for each key. A server's own node has none, because it uses the server's key.
pub(super) fn table(members: &[(&str, Option<&Report>)], nodes: &[NodeReport]) -> String {
    let of_nodes = nodes.iter().filter_map(|node| {
        if members.iter().all(|(name, _)| *name != node.name) {
            return Some(node.row(node.name.clone()));
        }
        (node.reason != SERVER_KEY).then(|| node.row(format!("{} (agent)", node.name)))
    });
    let rows = members.iter().map(|(name, report)| member_row(name, *report)).chain(of_nodes);
    columns(["MACHINE", "A STOLEN DISK REVEALS", "KEY"], rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_disk_is_called_safe_only_if_its_machine_has_said_so() {
        let node = |(name, runtime, reason): (&str, &str, &str)| {
            let type_ = if reason.is_empty() { "Ready" } else { CONDITION };
            let conditions = json!([{"type": type_, "reason": reason, "message": "the key is somewhere"}]);
            let status = json!({"nodeInfo": {"containerRuntimeVersion": runtime}, "conditions": conditions});
            NodeReport::of(&json!({"metadata": {"name": name}, "status": status}))
        };
        let nodes = [
            ("beside", "crun", "ServerKey"),
            ("moved", "crun", "KeyOnDisk"),
            ("sealed", "crun", "Tpm"),
            ("old", "crun", ""),
            ("idle", "none", ""),
            ("upstream", "containerd://2", ""),
        ];
        let report = |is_key_apart, complete| Report {
            generation: 1,
            key_file: "/k".to_owned(),
            is_key_apart,
            complete,
            ..Report::default()
        };
        let reports = [
            ("beside", report(Some(false), true)),
            ("moved", report(Some(true), true)),
            ("busy", report(Some(true), false)),
            ("older", report(None, true)),
            ("plain", Report::default()),
        ];
        let members = Vec::from_iter(reports.iter().map(|(name, report)| (*name, Some(report))));
        let table = table(&members, &Vec::from_iter(nodes.into_iter().filter_map(node)));
        let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
        assert_eq!(
            Vec::from_iter(table.lines().skip(1).map(words)),
            [
                "beside all Secrets in /k, beside the data",
                "moved no Secret, unless it has the key in /k, on another file system",
                "busy perhaps older Secrets in /k, on another file system",
                "older unknown not reported",
                "plain all Secrets none yet",
                "moved (agent) its pods' Secrets somewhere",
                "sealed no Secret somewhere",
                "old its pods' Secrets not reported: upgrade its agent, which may save Secrets in plain text",
            ]
        );
    }
}
