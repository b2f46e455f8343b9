//! Combines the servers' reports: who holds a VIP of the API, and what keeps it from working or moving. Pure.
//!
//! # Reasons: The API's VIP
//!
//! - `AddressConflict`: Another host has the address.
//! - `NoHolder`, `NoStandby`: No ready server, or only one, is in the address's subnet.
//! - `ServerFailed`: A server's kernel rejected the address.
//! - `RestartNeeded`: A server still runs without this setting.

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{Report, State};

/// The state of one address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The VIP.
    pub address: IpAddr,
    /// The servers that hold it: one on each LAN that has its subnet.
    pub holders: Vec<String>,
    /// What needs attention.
    pub problems: Vec<Problem>,
}

/// A fault, in the terms of a condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The condition that it affects.
    #[serde(rename = "type")]
    pub severity: Severity,
    /// The cause in one word.
    pub reason: String,
    /// The cause and its fix.
    pub message: String,
}

/// What a fault means for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Severity {
    /// The API does not answer at the address.
    #[serde(rename = "Ready")]
    NotReady,
    /// It may not after the loss of a server.
    Degraded,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let holders = if self.holders.is_empty() { "no server".to_owned() } else { self.holders.join(", ") };
        writeln!(f, "API VIP {}: held by {holders}", self.address)?;
        self.problems.iter().try_for_each(|problem| writeln!(f, "  {}: {}", problem.reason, problem.message))
    }
}

/// `servers` are the live ones by name, from the oldest reports to the newest.
pub fn summarize(address: IpAddr, servers: &[(String, Vec<Report>)]) -> Summary {
    let (mut reports, mut unaware) = (Vec::<(&str, &Report)>::new(), Vec::new());
    for (name, own) in servers {
        let Some(report) = own.iter().find(|report| report.address == address) else {
            unaware.push(name.as_str());
            continue;
        };
        // The Lease of a holder that died counts as live for some seconds more.
        if report.state == State::Holder {
            reports.retain(|(_, older)| older.state != State::Holder || older.mac != report.last_holder);
        }
        reports.push((name.as_str(), report));
    }
    reports.sort_by_key(|(name, _)| *name);
    unaware.sort_unstable();
    let holders = reports.iter().filter(|(_, report)| report.state == State::Holder);
    let holders: Vec<String> = holders.map(|(name, _)| (*name).to_owned()).collect();
    let states: Vec<String> =
        reports.iter().map(|(name, report)| format!("{name} {}", report.state)).collect();
    let states = states.join(", ");

    let mut problems = Vec::new();
    let mut add = |severity, reason: &str, message| {
        problems.push(Problem { severity, reason: reason.to_owned(), message })
    };
    if holders.is_empty() {
        if let Some(user) = other_user(&reports) {
            add(
                Severity::NotReady,
                "AddressConflict",
                format!("{user}; free the address, or change --api-vip"),
            );
        } else {
            let fix = "--api-vip must be in the subnet of a ready server";
            add(Severity::NotReady, "NoHolder", format!("{fix}: {states}"));
        }
    } else if reports.len() > 1 && reports.iter().all(|(_, report)| report.state != State::Standby) {
        add(
            Severity::Degraded,
            "NoStandby",
            format!("{states}; for failover, the VIP needs a second ready server on that LAN"),
        );
    }
    for (name, report) in reports.iter().filter(|(_, report)| matches!(report.state, State::Failed(_))) {
        add(Severity::Degraded, "ServerFailed", format!("{name} {}", report.state));
    }
    if !unaware.is_empty() {
        let message =
            format!("not all servers run with this --api-vip: restart or upgrade {}", unaware.join(", "));
        add(Severity::Degraded, "RestartNeeded", message);
    }
    Summary { address, holders, problems }
}

/// Who has the address, if that is not a server in the role of its holder.
fn other_user(reports: &[(&str, &Report)]) -> Option<String> {
    if let Some((name, report)) =
        reports.iter().find(|(_, report)| matches!(report.state, State::Conflict(_)))
    {
        return Some(format!("{name} {}", report.state));
    }
    let standbys = reports.iter().filter(|(_, report)| report.state == State::Standby);
    let mac = standbys
        .filter_map(|(_, report)| report.last_holder.as_ref())
        .find(|&mac| reports.iter().all(|(_, report)| report.mac.as_ref() != Some(mac)))?;
    Some(format!("the host {mac} already answers for this address, as its own address or as a Service's VIP"))
}

#[cfg(test)]
mod tests {
    use super::State::{Conflict, Failed, Holder, OffLink, Standby};
    use super::*;

    /// Each server has its name, which is also its hardware address, its state, and the last holder that it heard.
    fn summary(servers: &[(&str, State, &str)]) -> String {
        let address = IpAddr::from([192, 0, 2, 9]);
        let servers = servers.iter().cloned().map(|(name, state, heard)| {
            let (mac, last_holder) = (Some(name.to_owned()), (!heard.is_empty()).then(|| heard.to_owned()));
            (name.to_owned(), vec![Report { address, state, mac, last_holder }])
        });
        let Summary { holders, problems, .. } = summarize(address, &servers.collect::<Vec<_>>());
        holders
            .into_iter()
            .chain(problems.into_iter().map(|problem| problem.reason))
            .collect::<Vec<_>>()
            .join(" ")
    }

    #[test]
    fn a_replaced_holder_is_not_listed_and_one_on_another_lan_is() {
        assert_eq!(summary(&[("a", Holder, "b"), ("b", Holder, "a"), ("c", Standby, "b")]), "b");
        assert_eq!(summary(&[("a", Holder, ""), ("b", Holder, ""), ("c", Standby, "b")]), "a b");
    }

    #[test]
    fn each_fault_has_its_reason() {
        assert_eq!(summary(&[("a", Holder, "")]), "a");
        assert_eq!(summary(&[("a", Holder, ""), ("b", Standby, "a"), ("c", OffLink, "")]), "a");
        assert_eq!(summary(&[("a", Holder, ""), ("b", OffLink, "")]), "a NoStandby");
        assert_eq!(summary(&[("a", Standby, "printer")]), "AddressConflict");
        assert_eq!(summary(&[("a", Conflict(String::new()), ""), ("b", Standby, "a")]), "AddressConflict");
        assert_eq!(
            summary(&[("a", Failed(String::new()), ""), ("b", Standby, "a")]),
            "NoHolder ServerFailed"
        );
        let unaware = summarize([192, 0, 2, 9].into(), &[("old".to_owned(), Vec::new())]);
        assert!(unaware.to_string().ends_with("restart or upgrade old\n"), "{unaware}");
    }
}
