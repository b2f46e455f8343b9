//! `litek8s server list` and `litek8s server remove`.

use anyhow::ensure;
use http::Method;
use litek8s_cluster::api_vip::Summary;
use litek8s_cluster::protocol::{MEMBERS, SERVERS_PATH};
use litek8s_command::output::{Format, columns};
use litek8s_daemon::{errln, print, println};
use serde_json::Value;

use crate::asking::Asking;

/// Prints all servers with their role, whether they are live, and their addresses.
pub(super) async fn list(asking: &Asking, format: Format) -> anyhow::Result<()> {
    let members = asking.ask(Method::GET, &format!("{SERVERS_PATH}/{MEMBERS}")).await?;
    format.print(table(&members) + &api_vips(&members), &members)?;
    let warning = members["warning"]["message"].as_str().zip(members["warning"]["fix"].as_str());
    if let (Format::Text, Some((message, fix))) = (format, warning) {
        errln!("Warning: {message}; {fix}");
    }
    Ok(())
}

/// Removes a server from the cluster. Removing one that is not a member is an error.
pub(super) async fn remove(asking: &Asking, name: &str) -> anyhow::Result<()> {
    ensure!(
        !name.is_empty() && !name.contains(['/', ':', '?', '#', '%', ' ']),
        "{name:?} is not a valid server name: see `litek8s server list`"
    );
    let answer = asking.ask(Method::DELETE, &format!("{SERVERS_PATH}/{name}")).await?;
    println!("server {name} is marked for removal from the cluster");
    print!("{}", revocation(name, &answer));
    Ok(())
}

/// What the `answer` to a removal shows to be revoked, and what is left to do.
fn revocation(name: &str, answer: &Value) -> String {
    let state = match serde_json::from_value::<Vec<String>>(answer["unconfirmed"].clone()).as_deref() {
        Ok([]) => "all members refuse its certificate".to_owned(),
        Ok(names) => format!(
            "its certificate may still be accepted by {}: each member rejects it once that member \
             runs this version and reaches the leader",
            names.join(", ")
        ),
        Err(_) => "its certificate is still accepted: upgrade the servers".to_owned(),
    };
    if answer["witness"] == true {
        return format!("{state}\n");
    }
    format!(
        "{state}\nthe removed server's admin.kubeconfig, node key, and copies of the cluster's \
         tokens and keys still work. Run `kubectl delete node {name}`. Unless you erase its disk, \
         also run `litek8s revoke-machine --all-keys`\n"
    )
}

/// A paragraph for each VIP of the API.
fn api_vips(members: &Value) -> String {
    let summaries: Vec<Summary> = serde_json::from_value(members["apiVips"].clone()).unwrap_or_default();
    summaries.iter().fold(String::new(), |text, summary| format!("{text}\n{summary}"))
}

/// One line per server, in columns.
fn table(members: &Value) -> String {
    let text = |row: &Value, field: &str| row[field].as_str().unwrap_or("-").to_owned();
    let rows = members["servers"].as_array().into_iter().flatten().map(|row| {
        let live = if row["live"] == true { "yes" } else { "no" };
        let loss = match row["critical"].as_bool().filter(|_| row["live"] == true) {
            Some(true) => "ends-quorum",
            Some(false) => "tolerated",
            None => "-",
        };
        [
            text(row, "name"),
            text(row, "role"),
            live.to_owned(),
            text(row, "raftAddress"),
            text(row, "url"),
            loss.to_owned(),
            paths(row),
        ]
    });
    columns(["NAME", "ROLE", "LIVE", "RAFT", "URL", "LOSS", "PATHS"], rows)
}

/// The paths of a server that are not direct.
fn paths(row: &Value) -> String {
    let Some(paths) = row["paths"].as_object() else { return "-".to_owned() };
    let indirect = paths.iter().filter_map(|(peer, path)| {
        Some(format!("{peer}: {}", path.as_str().filter(|path| *path != "direct")?))
    });
    let indirect: Vec<String> = indirect.collect();
    if indirect.is_empty() { "direct".to_owned() } else { indirect.join(", ") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_confirmed_revocation_is_reported() {
        let text = |answer| revocation("c", &answer);
        assert_eq!(text(json!({"witness": true, "unconfirmed": []})), "all members refuse its certificate\n");
        assert!(text(json!({"unconfirmed": []})).contains("admin.kubeconfig"));
        assert!(text(json!({"unconfirmed": ["a", "b"]})).contains("may still be accepted by a, b:"));
        assert!(text(json!({"status": "removed"})).contains("is still accepted"));
    }

    #[test]
    fn servers_stand_in_columns() {
        let members = json!({"servers": [
            {"name": "a", "role": "leader", "live": true, "raftAddress": "192.0.2.1:6444", "url": "https://192.0.2.1:6443",
                "critical": true, "paths": {"b": "direct", "c": "via b"}},
            {"name": "long", "role": "joining", "live": false, "raftAddress": "192.0.2.22:6444", "url": null},
        ]});
        let expected = "\
NAME   ROLE      LIVE   RAFT              URL                      LOSS          PATHS
a      leader    yes    192.0.2.1:6444    https://192.0.2.1:6443   ends-quorum   c: via b
long   joining   no     192.0.2.22:6444   -                        -             -
";
        assert_eq!(table(&members), expected);
    }
}
