//! The flags that each server runs with. They are recorded in the cluster, so that a snapshot has them when the machine's
//! unit and configuration file are lost. No token is ever recorded.

use std::collections::BTreeMap;

use jiff::Timestamp;
use litek8s_machinery::status::Status;
use litek8s_raft::Replica;

use crate::record::{Data, Record};

/// By a server's name, its flags as a JSON list of words such as `--tls-san=NAME`.
pub const CURRENT: Record = Record("litek8s-server-flags");
/// What [`CURRENT`] had in the snapshot from which the cluster was last restored.
pub const FORMER: Record = Record("litek8s-former-server-flags");

/// These flags are secrets, or only say how a server has joined.
const NOT_RECORDED: [&str; 5] = ["--token", "--token-file", "--agent-token", "--server", "--cluster-init"];
/// A new machine may have other addresses, and finds them by itself.
const OWN_ADDRESSES: [&str; 3] = ["--node-ip", "--node-external-ip", "--advertise-address"];

/// The part of `--NAME=VALUE` before the value.
pub(crate) fn name_of(flag: &str) -> &str {
    flag.split_once('=').map_or(flag, |(name, _)| name)
}

/// The flags in the data of a record, by the server's name.
pub(crate) fn parse(data: &Data) -> BTreeMap<&String, Vec<String>> {
    data.iter().filter_map(|(server, flags)| Some((server, serde_json::from_str(flags).ok()?))).collect()
}

/// Stores the flags of the server `name`, unless the record has them.
///
/// # Errors
/// When the store takes no write.
pub async fn record(replica: &Replica, now: Timestamp, name: &str, flags: &[String]) -> Result<(), Status> {
    let value = serde_json::json!(recordable(flags)).to_string();
    CURRENT.reconcile(replica, now, |data| drop(data.insert(name.to_owned(), value.clone()))).await
}

fn recordable(flags: &[String]) -> Vec<&String> {
    let has_login = |flag: &str| flag.split_once("://").is_some_and(|(_, rest)| rest.contains('@'));
    flags.iter().filter(|flag| !NOT_RECORDED.contains(&name_of(flag)) && !has_login(flag)).collect()
}

/// For each server that has lost flags in a restore, those flags. A flag that has only got another value is not lost,
/// but each name in the certificate counts by itself.
pub fn lost(former: &Data, current: &Data) -> BTreeMap<String, Vec<String>> {
    let current = parse(current);
    let of_server = |(server, mut flags): (&String, Vec<String>)| {
        let present = current.get(server)?;
        flags.retain(|flag| match name_of(flag) {
            "--tls-san" => !present.contains(flag),
            name => !OWN_ADDRESSES.contains(&name) && present.iter().all(|it| name_of(it) != name),
        });
        (!flags.is_empty()).then(|| (server.clone(), flags))
    };
    parse(former).into_iter().filter_map(of_server).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn no_secret_is_recorded() {
        let flags =
            words("--token=x --agent-token=x --agent-token-file=/a --url=https://me:x@b --monitoring");
        assert_eq!(recordable(&flags), ["--agent-token-file=/a", "--monitoring"]);
    }

    #[test]
    fn a_flag_with_another_value_is_not_lost_but_a_name_of_the_certificate_is() {
        let data = |line| Data::from([("a".to_owned(), serde_json::json!(words(line)).to_string())]);
        let former = data("--tls-san=x --tls-san=y --snapshot-keep=9 --node-ip=192.0.2.1 --monitoring");
        let expected = ("a".to_owned(), words("--tls-san=x --monitoring"));
        assert_eq!(lost(&former, &data("--tls-san=y --snapshot-keep=3")), [expected].into());
        assert!(lost(&former, &former).is_empty() && lost(&former, &Data::new()).is_empty());
    }
}
