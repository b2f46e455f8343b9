//! What a litek8s server says of all servers: their roles, whose loss ends the quorum, and the API's VIPs. Pure.
//!
//! # Reasons: doctor: servers
//!
//! - `ServerDown`: A server does not answer.
//! - `NoQuorum`: The server that answers reaches no majority of the voters.
//! - `NotVoting`: The cluster cannot count on a server's vote.
//! - `TwoVoters`: The cluster loses its quorum when either of its two voters stops.
//! - `SinglePointOfFailure`: The cluster loses its quorum with one machine.
//! - `NoSpareVote`: The cluster loses its quorum if another voter stops.
//! - `DiskNearlyFull`: The disk of a server's data directory is nearly full.
//! - `SnapshotFailed`: A server cannot take its snapshot of the cluster.

use std::collections::BTreeMap;

use litek8s_crds::names;
use serde::Deserialize;

use super::finding::{Area, Finding, Severity};

const PATH: &str = "/v1-litek8s/servers/:members";

/// The servers of a litek8s cluster.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Members {
    pub(super) servers: Vec<Server>,
    #[serde(default)]
    pub(super) api_vips: Vec<ApiVip>,
    /// Why the quorum depends on one server, although enough of them vote.
    warning: Option<Warning>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Server {
    pub(super) name: String,
    pub(super) role: String,
    live: bool,
    pub(super) raft_address: String,
    /// Where it serves the API.
    pub(super) url: Option<String>,
    /// Whether its loss ends the quorum; `None` from an earlier release.
    pub(super) critical: Option<bool>,
    /// How it reaches each of the others.
    pub(super) paths: Option<BTreeMap<String, String>>,
    #[serde(default)]
    health: Health,
}

/// What a server reports of itself. An earlier release reports nothing.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Health {
    disk_nearly_full: bool,
    snapshot_failure: Option<String>,
    /// Whether it has yet to check its schedule of snapshots since it started.
    snapshot_unchecked: bool,
}

#[derive(Debug, Deserialize)]
struct Warning {
    message: String,
    fix: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct ApiVip {
    pub(super) address: String,
    #[serde(default)]
    holders: Vec<String>,
    #[serde(default)]
    problems: Vec<Problem>,
}

#[derive(Debug, Deserialize)]
struct Problem {
    #[serde(rename = "type")]
    condition: String,
    reason: String,
    message: String,
}

impl Members {
    /// Asks the server, which answers also without a quorum.
    ///
    /// # Errors
    /// When the request fails, as it does on other clusters.
    pub async fn read(client: &kube::Client) -> Result<Self, super::request::Failure> {
        super::request::json(client, PATH).await
    }

    /// One line.
    pub fn summary(&self) -> String {
        let live = self.servers.iter().filter(|server| server.live).count();
        let leader =
            self.servers.iter().find(|server| server.role == "leader").map_or("none", |server| &server.name);
        let mut parts = vec![format!("{live} of {} live, leader {leader}", self.servers.len())];
        if self.servers.len() > 1 && self.servers.iter().any(|server| server.critical.is_some()) {
            let critical = self.servers.iter().filter(|server| server.critical == Some(true));
            parts.push(match &Vec::from_iter(critical.map(|server| server.name.as_str()))[..] {
                [] => "any one server can fail".to_owned(),
                names => format!("the quorum would be lost without {}", names.join(" or ")),
            });
        }
        parts.extend(self.api_vips.iter().map(|vip| format!("VIP {} {}", vip.address, vip.place())));
        parts.join("; ")
    }

    /// The names of the servers whose disks or snapshots may have a fault that [`Self::findings`] does not show.
    pub fn unreported(&self) -> impl Iterator<Item = &str> {
        let silent = self.servers.iter().filter(|server| !server.live || server.health.snapshot_unchecked);
        silent.map(|server| server.name.as_str())
    }

    /// Those that are live, and those that are down.
    fn voters(&self) -> (Vec<&Server>, Vec<&Server>) {
        let voters =
            self.servers.iter().filter(|server| ["leader", "voter", "witness"].contains(&&*server.role));
        voters.partition(|server| server.live)
    }

    fn lacks_quorum(&self) -> bool {
        let (live, down) = self.voters();
        !down.is_empty() && live.len() <= down.len()
    }

    /// What is wrong with the servers, their quorum and their VIPs.
    pub fn findings(&self) -> Vec<Finding> {
        let of_all = |reason: &str, message: &str, cure: &str| {
            Finding::new(Severity::Warning, Area::Servers, "the servers", reason, message).with_cure(cure)
        };
        let mut found = Vec::from_iter(self.servers.iter().filter_map(|server| server.finding(self)));
        found.extend(self.servers.iter().flat_map(Server::health_findings));
        let (live, down) = self.voters();
        let voters = live.len() + down.len();
        if self.lacks_quorum() {
            let message =
                format!("only {} of {voters} voters are live, so the cluster has no quorum", live.len());
            let cure = "start the other servers, and check the network between them; if they are gone permanently, \
                        recover the quorum (docs/operate/high-availability.md#when-quorum-is-permanently-lost)";
            found.push(Finding { severity: Severity::Error, ..of_all("NoQuorum", &message, cure) });
        }
        if voters > 2 && live.len() == voters / 2 + 1 {
            let message = format!(
                "only {} of {voters} voters are live, so the cluster loses its quorum if one more stops",
                live.len()
            );
            let causes = down.iter().map(|server| format!("Server {}", server.name));
            found.push(of_all("NoSpareVote", &message, "").following(causes));
        }
        if voters == 2 {
            let message = "the cluster has only two voters, so it loses its quorum when either of them stops";
            found.push(of_all(
                "TwoVoters",
                message,
                "add a third server, or run `litek8s witness` on any other machine",
            ));
        }
        found.extend(
            self.warning.iter().map(|warning| of_all("SinglePointOfFailure", &warning.message, &warning.fix)),
        );
        found.extend(self.api_vips.iter().flat_map(ApiVip::findings));
        found
    }
}

impl Server {
    fn health_findings(&self) -> Vec<Finding> {
        let object = format!("Server {}", self.name);
        let warning = |reason: &str, message: &str, cure: &str| {
            Finding::new(Severity::Warning, Area::Servers, &object, reason, message).with_cure(cure)
        };
        let disk = self.health.disk_nearly_full.then(|| {
            warning(
                "DiskNearlyFull",
                "the disk of the server's data directory is nearly full; the cluster refuses new objects when most \
                 of its servers lack space",
                "free up space on that disk, or enlarge it",
            )
        });
        let snapshot = self.health.snapshot_failure.as_ref().map(|failure| {
            let finding = warning(
                "SnapshotFailed",
                &format!("the server cannot take its scheduled snapshot of the cluster: {failure}"),
                "correct that cause, or set --snapshot-dir to another directory; the server tries again every minute",
            );
            finding.following((disk.is_some() && failure.contains("nearly full")).then(|| object.clone()))
        });
        disk.into_iter().chain(snapshot).collect()
    }

    pub(super) fn finding(&self, members: &Members) -> Option<Finding> {
        let Self { name, role, live, raft_address, .. } = self;
        let object = format!("Server {name}");
        if !live {
            // Version 0.3.0 kept the old member when a server was reinstalled under another name. That looks the same
            // as a server that is switched off and has lost its DHCP lease to another, so only the owner can decide.
            let cure = match members
                .servers
                .iter()
                .find(|other| other.live && other.raft_address == *raft_address)
            {
                // Removing a member is a write.
                _ if members.lacks_quorum() => {
                    "start the server, and open that port to the other servers".to_owned()
                }
                Some(Self { name: other, .. }) => format!(
                    "{other} has the same address: if it is that machine, reinstalled, run `litek8s server remove {name}`, \
                     because {name} still counts towards the quorum; otherwise start {name}"
                ),
                None => format!(
                    "start the server, and open that port to the other servers; if the machine is gone \
                     permanently, run `litek8s server remove {name}`"
                ),
            };
            let message = format!("the server does not answer at {raft_address}");
            return Some(
                Finding::new(Severity::Error, Area::Servers, object, "ServerDown", message).with_cure(cure),
            );
        }
        ["joining", "learner", "leaving"].contains(&role.as_str()).then(|| {
            let message = format!("the server's role is {role}, so the cluster cannot count on its vote");
            Finding::new(Severity::Warning, Area::Servers, object, "NotVoting", message)
                .with_cure("if this persists, check the logs of this server and of the leader")
        })
    }
}

impl ApiVip {
    pub(super) fn place(&self) -> String {
        if self.holders.is_empty() {
            "on no server".to_owned()
        } else {
            format!("on {}", self.holders.join(" and "))
        }
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let finding = |Problem { condition, reason, message }: &Problem| {
            let severity =
                if condition == names::CONDITION_READY { Severity::Error } else { Severity::Warning };
            Finding::new(severity, Area::Servers, format!("the API's VIP {}", self.address), reason, message)
        };
        self.problems.iter().map(finding).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_missing_spare_vote_follows_from_a_dead_voter() {
        for (voters, down, lacks_spare) in
            [(1, 0, false), (3, 0, false), (3, 1, true), (5, 1, false), (5, 2, true)]
        {
            let member = |number| json!({"name": format!("s{number}"), "role": "voter", "live": number >= down, "raftAddress": format!("{number}")});
            let members: Members =
                from_value(json!({"servers": Vec::from_iter((0..voters).map(member))})).unwrap();
            let found = Finding::group(members.findings());
            assert_eq!(found.len(), down, "{found:?}");
            let has_it = found.iter().flat_map(|one| &one.effects).any(|one| one.reason == "NoSpareVote");
            assert_eq!(has_it, lacks_spare, "{found:?}");
        }
    }

    #[test]
    fn without_a_quorum_no_server_is_to_be_removed() {
        for (voters, down, lacks_quorum) in
            [(3, 1, false), (3, 2, true), (2, 1, true), (4, 2, true), (5, 2, false)]
        {
            let member = |number| json!({"name": format!("s{number}"), "role": "voter", "live": number >= down, "raftAddress": format!("{number}")});
            let members: Members =
                from_value(json!({"servers": Vec::from_iter((0..voters).map(member))})).unwrap();
            let found = members.findings();
            assert_eq!(found.iter().any(|one| one.reason == "NoQuorum"), lacks_quorum, "{found:?}");
            assert_eq!(
                found.iter().any(|one| one.cure.contains("server remove")),
                !lacks_quorum,
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_dead_member_whose_address_another_has_gets_that_one_named() {
        let member = |name, live, address| json!({"name": name, "role": "voter", "live": live, "raftAddress": address});
        let servers = [
            member("a", true, "192.0.2.1:6444"),
            member("b", false, "192.0.2.2:6444"),
            member("c", false, "192.0.2.3:6444"),
            member("d", true, "192.0.2.4:6444"),
            member("fresh", true, "192.0.2.3:6444"),
        ];
        let found = from_value::<Members>(json!({"servers": servers})).unwrap().findings();
        let [off, ghost, _] = &found[..] else { panic!("{found:?}") };
        assert!(off.cure.starts_with("start the server"), "{off}");
        assert!(ghost.cure.starts_with("fresh has the same address"), "{ghost}");
        assert!(ghost.cure.contains("`litek8s server remove c`"), "{ghost}");
    }
}
