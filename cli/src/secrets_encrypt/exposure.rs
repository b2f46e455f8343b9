//! The table of where each machine's key is, and so what its disk reveals if it is stolen. Nothing is said to be safe that
//! its machine has not reported.

use litek8s_cluster::encryption::{NodeReport, Report};
use litek8s_command::output::columns;

/// The reason of a node that encrypts with the key of its machine's server.
const SERVER_KEY: &str = "ServerKey";

fn node_row(name: String, node: &NodeReport) -> [String; 3] {
    let reveals = match node.reason.as_str() {
        "Tpm" | "NotSaved" | "KeyUnavailable" => "no Secret",
        "KeyOnDisk" | "" => "its pods' Secrets",
        _ => "unknown",
    };
    let key = match node.reason.as_str() {
        "" => "not reported: upgrade its agent, which may save Secrets in plain text",
        _ => node.message.trim_start_matches("the key is "),
    };
    [name, reveals.to_owned(), key.to_owned()]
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
            return Some(node_row(node.name.clone(), node));
        }
        (node.reason != SERVER_KEY).then(|| node_row(format!("{} (agent)", node.name), node))
    });
    let rows = members.iter().map(|(name, report)| member_row(name, *report)).chain(of_nodes);
    columns(["MACHINE", "A STOLEN DISK REVEALS", "KEY"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_called_safe_only_if_its_machine_has_said_so() {
        let node = |(name, reason): (&str, &str)| NodeReport {
            name: name.to_owned(),
            reason: reason.to_owned(),
            message: "the key is somewhere".to_owned(),
        };
        let nodes = [("beside", "ServerKey"), ("moved", "KeyOnDisk"), ("sealed", "Tpm"), ("old", "")];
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
        let table = table(&members, &Vec::from_iter(nodes.into_iter().map(node)));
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
