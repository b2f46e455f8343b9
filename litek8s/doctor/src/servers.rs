//! The API servers: the health of the one that answers and, on a litek8s cluster, all members and the certificates.

use kube::Client;
use litek8s_controllers::inspect::request::{self, Failure};
use serde::Deserialize;

use crate::{Area, Finding, Mode, Report, Severity};

const MEMBERS: &str = "/v1-litek8s/servers/:members";
const CERTIFICATES: &str = "/v1-litek8s/servers/:certificates";

/// What the server has answered.
pub(crate) struct Servers {
    version: String,
    readyz: Result<String, Failure>,
    /// `None` if it was not asked, here and below.
    members: Option<Result<Members, Failure>>,
    certificates: Option<Result<Certificates, Failure>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    git_version: String,
}

#[derive(Deserialize)]
struct Members {
    servers: Vec<Member>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Member {
    name: String,
    role: String,
    live: bool,
    raft_address: String,
}

#[derive(Deserialize)]
struct Certificates {
    rotating: bool,
    rows: Vec<Certificate>,
}

#[derive(Deserialize)]
struct Certificate {
    holder: String,
    name: String,
    expires: Option<String>,
    expires_soon: bool,
}

impl Servers {
    pub(crate) fn is_litek8s(&self) -> bool {
        is_litek8s(&self.version)
    }
}

/// Whether a server or a node with this version is ours.
pub(crate) fn is_litek8s(version: &str) -> bool {
    version.contains("litek8s")
}

/// The server's version; without one, the finding that ends the diagnosis.
pub(crate) async fn version(client: &Client) -> Result<String, Box<Finding>> {
    let version = request::json::<Version>(client, "/version").await.map_err(|failure| {
        let (reason, cure) = match failure.is_forbidden() {
            true => ("Unauthorized", "the kubeconfig's credentials are refused: get a new one from a server"),
            false => (
                "ApiUnreachable",
                "check the kubeconfig's server address and CA, that the server runs, and that its port is open",
            ),
        };
        Box::new(finding(Severity::Error, "the API", reason, failure.message).with_cure(cure))
    });
    Ok(version?.git_version)
}

pub(crate) async fn observe(client: &Client, version: String, mode: Mode) -> Servers {
    let ours = is_litek8s(&version);
    let (readyz, members, certificates) = tokio::join!(
        request::text(client, "/readyz?verbose"),
        async { if ours { Some(request::json(client, MEMBERS).await) } else { None } },
        async {
            if ours && mode >= Mode::Probe { Some(request::json(client, CERTIFICATES).await) } else { None }
        },
    );
    Servers { version, readyz, members, certificates }
}

fn finding(
    severity: Severity,
    object: impl Into<String>,
    reason: &str,
    message: impl Into<String>,
) -> Finding {
    Finding::new(severity, Area::Servers, object, reason, message)
}

pub(crate) fn check(servers: &Servers, report: &mut Report) {
    report.summarize(Area::Servers, &servers.version);
    match &servers.readyz {
        Ok(_) => {}
        Err(failure) if failure.code == Some(500) => {
            let failed: Vec<&str> =
                failure.message.lines().filter_map(|line| line.strip_prefix("[-]")).collect();
            let message = if failed.is_empty() { failure.message.clone() } else { failed.join("; ") };
            let cure = "see the server's log; without a leader, start a majority of the servers";
            report.add(finding(Severity::Error, "the API", "ServerNotReady", message).with_cure(cure));
        }
        Err(failure) => report.add(failure.unchecked(Area::Servers, "the server's health")),
    }
    match &servers.members {
        Some(Ok(members)) => check_members(&members.servers, report),
        Some(Err(failure)) => report.add(failure.unchecked(Area::Servers, "the other servers")),
        None => {}
    }
    match &servers.certificates {
        Some(Ok(certificates)) => check_certificates(certificates, report),
        Some(Err(failure)) => report.add(failure.unchecked(Area::Servers, "certificates")),
        None => {}
    }
}

fn check_members(members: &[Member], report: &mut Report) {
    let live = members.iter().filter(|member| member.live).count();
    let leader = members.iter().find(|member| member.role == "leader").map_or("none", |member| &member.name);
    report.summarize(Area::Servers, format!("{live} of {} live, leader {leader}", members.len()));
    for Member { name, role, live, raft_address } in members {
        let object = format!("Server {name}");
        if !live {
            let cure = format!(
                "start it and open that port to the other servers; if it is gone for good, `litek8s server remove {name}`"
            );
            let message = format!("it does not answer at {raft_address}");
            report.add(finding(Severity::Error, object, "ServerDown", message).with_cure(cure));
        } else if ["joining", "learner", "leaving"].contains(&role.as_str()) {
            let message = format!("its role is {role}, so the cluster cannot count on its vote");
            let cure = "if that lasts, see its log and the leader's";
            report.add(finding(Severity::Warning, object, "NotVoting", message).with_cure(cure));
        }
    }
    let votes =
        members.iter().filter(|member| ["leader", "voter", "witness"].contains(&member.role.as_str()));
    if votes.count() == 2 {
        let message = "there are two votes, so the cluster stops when either server does";
        let cure = "add a third server, or `litek8s witness` on any other machine";
        report.add(finding(Severity::Warning, "the servers", "TwoVoters", message).with_cure(cure));
    }
}

fn check_certificates(certificates: &Certificates, report: &mut Report) {
    for Certificate { holder, name, expires, .. } in certificates.rows.iter().filter(|row| row.expires_soon) {
        let cure = match holder.as_str() {
            "ca" => "`litek8s certificate rotate-ca`",
            _ => "it should have been renewed: see its holder's log and clock",
        };
        let message = format!("it expires on {}", expires.as_deref().unwrap_or_default());
        let object = format!("the certificate of {holder} {name}");
        report.add(finding(Severity::Warning, object, "CertificateExpires", message).with_cure(cure));
    }
    if certificates.rotating {
        let message = "its rotation has begun, and the old one is still trusted";
        let cure = "`litek8s certificate rotate-ca --finish`";
        report.add(finding(Severity::Warning, "the CA", "RotationUnfinished", message).with_cure(cure));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixture::found;

    #[test]
    fn health_members_and_certificates_are_judged() {
        let member = |name, role, live| json!({"name": name, "role": role, "live": live, "raftAddress": "192.0.2.1:6444"});
        let members = json!({"servers": [member("a", "leader", true), member("b", "voter", false), member("c", "learner", true)]});
        let certificates = json!({"rotating": true, "rows": [
            {"holder": "node", "name": "n", "expires": "2026-01-02", "expires_soon": true},
            {"holder": "node", "name": "m", "expires": null, "expires_soon": false}]});
        let mut servers = Servers {
            version: "v1.37.0+litek8s".into(),
            readyz: Err(Failure::new(Some(500), "[+]ping ok\n[-]disk failed: the disk is full")),
            members: Some(Ok(from_value(members).unwrap())),
            certificates: Some(Ok(from_value(certificates).unwrap())),
        };
        let expected = [
            "WRONG the API: ServerNotReady",
            "WRONG Server b: ServerDown",
            "look Server c: NotVoting",
            "look the servers: TwoVoters",
            "look the certificate of node n: CertificateExpires",
            "look the CA: RotationUnfinished",
        ];
        assert_eq!(found(|report| check(&servers, report)), expected);
        servers.readyz = Ok(String::new());
        servers.members = Some(Err(Failure::new(Some(403), String::new())));
        servers.certificates = None;
        assert_eq!(found(|report| check(&servers, report)), ["? the other servers: Forbidden"]);
    }
}
