//! `litek8s kubeconfig list`. It shows what was handed out, and does not test whether a certificate still works.

use jiff::{SignedDuration, Timestamp};
use litek8s_command::output::{Format, columns};
use serde_json::{Value, json};

use crate::users::Cluster;
use crate::users::record::Record;

/// From this time before its end, a kubeconfig should be renewed.
const SOON: SignedDuration = SignedDuration::from_hours(14 * 24);

pub(crate) async fn run(cluster: &Cluster, format: Format) -> anyhow::Result<()> {
    let (client, _) = cluster.connect().await?;
    let records: Vec<_> = Record::all(&client).await?.into_iter().collect();
    let now = Timestamp::now();
    let item = |(user, record): &(String, Record)| {
        json!({
            "name": user, "role": record.role, "namespaces": record.scope.namespaces,
            "allNamespaces": record.scope.all_namespaces, "expires": record.expires, "expired": record.expires() <= now,
        })
    };
    let users: Vec<Value> = records.iter().map(item).collect();
    Ok(format.print(table(&records, now), &json!({"users": users}))?)
}

fn table(records: &[(String, Record)], now: Timestamp) -> String {
    if records.is_empty() {
        return "nobody has a kubeconfig from `litek8s kubeconfig create`\n".to_owned();
    }
    let is_due = |record: &Record| record.expires().duration_since(now) < SOON;
    let row = |(user, record): &(String, Record)| {
        let names = record.scope.namespaces.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        let namespaces = if record.scope.all_namespaces { "(all)".to_owned() } else { names };
        let note = match record.expires() <= now {
            true => " (expired)",
            false if is_due(record) => " (soon)",
            false => "",
        };
        [user.clone(), record.role.name().to_owned(), namespaces, time(record.expires()) + note]
    };
    let mut text = columns(["NAME", "ROLE", "NAMESPACES", "EXPIRES"], records.iter().map(row));
    if records.iter().any(|(_, record)| is_due(record)) {
        text += "to renew a kubeconfig, run `litek8s kubeconfig create NAME` and send the new file\n";
    }
    text
}

pub(crate) fn time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kubeconfig_near_or_past_its_end_is_marked_with_the_way_to_renew_it() {
        let stored = include_str!("../../../compat/releases/kubeconfig-user.json");
        let records = [("alice".to_owned(), serde_json::from_str(stored).unwrap())];
        for (now, note) in [("2027-03-01", ""), ("2027-04-01", " (soon)"), ("2027-04-06", " (expired)")] {
            let text = table(&records, format!("{now}T00:00:00Z").parse().unwrap());
            assert!(
                text.contains(&format!("alice   edit   alice        2027-04-05 06:30 UTC{note}\n")),
                "{text}"
            );
            assert_eq!(text.contains("to renew"), !note.is_empty(), "{text}");
        }
    }
}
