//! The API servers: the health of the one that answers and, on a litek8s cluster, all members and the certificates.
//!
//! # Reasons: doctor: servers
//!
//! - `ApiUnreachable`: The kubeconfig's server does not answer.
//! - `Unauthorized`: The server rejects the kubeconfig's credentials.
//! - `ServerNotReady`: The server fails its readiness checks.
//! - `CertificateExpires`: A certificate expires within 30 days, or has expired.
//! - `RotationUnfinished`, `RevocationUnfinished`: A rotation of credentials, or the revocation of a machine, has not
//!   finished.

use crate::inspect::request::{self, Failure};
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use serde::Deserialize;

use crate::{Area, Finding, Report, Severity, Snapshot};

const CERTIFICATES: &str = "/v1-litek8s/servers/:certificates";
pub(crate) const READYZ: &str = "/readyz?verbose";

/// What the server has answered.
pub(crate) struct Servers {
    version: String,
    readyz: Result<String, Failure>,
    /// `None` if it was not asked.
    certificates: Option<Result<Certificates, Failure>>,
}

#[derive(Deserialize)]
struct Certificates {
    rotating: bool,
    #[serde(default)]
    revoking: bool,
    #[serde(default)]
    renewing: bool,
    rows: Vec<Certificate>,
}

#[derive(Deserialize)]
struct Certificate {
    holder: String,
    name: String,
    expires: Option<String>,
    expires_soon: bool,
    #[serde(default)]
    expired: bool,
}

/// Whether a server or a node with this version is ours.
pub(crate) fn is_litek8s(version: &str) -> bool {
    version.contains("litek8s")
}

/// A kubelet has no probes, and the agent beside it no connection on which it could be asked.
pub(crate) fn can_be_asked(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| is_litek8s(&info.kubelet_version))
}

/// The server's version; without one, the finding that ends the diagnosis.
pub(crate) async fn version(client: &Client) -> Result<String, Box<Finding>> {
    request::version(client).await.map_err(|failure| {
        let (reason, cure) = match litek8s_command::TlsFailure::of(&failure.message) {
            _ if failure.is_forbidden() => (
                "Unauthorized",
                format!(
                    "the server rejects the kubeconfig's credentials; {}",
                    litek8s_command::NEW_KUBECONFIG
                ),
            ),
            Some(tls) if tls.is_refusal() => ("Unauthorized", tls.to_string()),
            Some(tls) => ("ApiUnreachable", tls.to_string()),
            None => (
                "ApiUnreachable",
                "check the kubeconfig's server address and CA, that the server is running, and that its \
                 port is open"
                    .to_owned(),
            ),
        };
        Box::new(finding(Severity::Error, "the API", reason, failure.message).with_cure(cure))
    })
}

pub(crate) async fn observe(client: &Client, version: String) -> Servers {
    let ours = is_litek8s(&version);
    let certificates =
        async { if ours { Some(request::json::<Certificates>(client, CERTIFICATES).await) } else { None } };
    let (readyz, certificates) = tokio::join!(request::text(client, READYZ), certificates);
    Servers { version, readyz, certificates }
}

impl Servers {
    /// Asks again whether the server is ready.
    pub(crate) async fn read_health(&mut self, client: &Client) {
        self.readyz = request::text(client, READYZ).await;
    }

    /// The titles of the certificates whose holders have not shown them.
    pub(crate) fn unseen_certificates(&self) -> impl Iterator<Item = String> {
        let rows = self.certificates.iter().flatten().flat_map(|all| &all.rows);
        rows.filter(|row| row.expires.is_none())
            .map(|row| format!("the certificate of {} {}", row.holder, row.name))
    }
}

fn finding(
    severity: Severity,
    object: impl Into<String>,
    reason: &str,
    message: impl Into<String>,
) -> Finding {
    Finding::new(severity, Area::Servers, object, reason, message)
}

pub(crate) fn check(servers: &Servers, cluster: &Snapshot, report: &mut Report) {
    report.summarize(Area::Servers, &servers.version);
    match &servers.readyz {
        Ok(_) => {}
        Err(failure) if failure.code == Some(500) => report.add(not_ready(failure)),
        Err(failure) => report.add(failure.unchecked(Area::Servers, "the server's health")),
    }
    match cluster.members.as_ref().filter(|_| is_litek8s(&servers.version)) {
        Some(Ok(members)) => check_members(members, report),
        Some(Err(failure)) => report.add(failure.unchecked(Area::Servers, "the other servers")),
        None => {}
    }
    match &servers.certificates {
        Some(Ok(certificates)) => check_certificates(certificates, report),
        Some(Err(failure)) => report.add(failure.unchecked(Area::Servers, "certificates")),
        None => {}
    }
}

/// The finding for a failed `/readyz`.
pub(crate) fn not_ready(failure: &Failure) -> Finding {
    let failed: Vec<&str> = failure.message.lines().filter_map(|line| line.strip_prefix("[-]")).collect();
    let message = if failed.is_empty() { failure.message.clone() } else { failed.join("; ") };
    let cure = "check the server's log; if there is no leader, start a majority of the servers";
    finding(Severity::Error, "the API", "ServerNotReady", message).with_cure(cure)
}

pub(crate) fn check_members(members: &crate::inspect::Members, report: &mut Report) {
    report.summarize(Area::Servers, members.summary());
    report.findings.extend(members.findings());
}

fn check_certificates(certificates: &Certificates, report: &mut Report) {
    for Certificate { holder, name, expires, expired, .. } in
        certificates.rows.iter().filter(|row| row.expires_soon)
    {
        let cure = match holder.as_str() {
            "ca" => "the leader should have replaced the CA automatically; its log says why it has not",
            _ => {
                "the certificate is renewed automatically when its machine runs and reaches a server; if it \
                 does, check its log and its clock"
            }
        };
        let verb = if *expired { "expired" } else { "expires" };
        let message = format!("the certificate {verb} on {}", expires.as_deref().unwrap_or_default());
        let object = format!("the certificate of {holder} {name}");
        report.add(finding(Severity::Warning, object, "CertificateExpires", message).with_cure(cure));
    }
    if certificates.revoking {
        let message = "a lost machine's keys are being replaced, but are still accepted";
        let cure = "run `litek8s revoke-machine` to see what the revocation is waiting for";
        report.add(finding(Severity::Warning, "the CA", "RevocationUnfinished", message).with_cure(cure));
    } else if certificates.rotating && !certificates.renewing {
        let message = "a CA rotation has started, and the old CA is still trusted";
        let cure = "finish the rotation with `litek8s certificate rotate-ca --finish`";
        report.add(finding(Severity::Warning, "the CA", "RotationUnfinished", message).with_cure(cure));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::fixture::found;

    #[test]
    fn a_past_date_is_in_the_past_and_an_automatic_rotation_is_no_finding() {
        let certificates = json!({"rotating": true, "renewing": true, "rows": [
            {"holder": "witness", "name": "w", "expires": "2025-01-02", "expires_soon": true, "expired": true}]});
        let mut report = Report::default();
        check_certificates(&from_value(certificates).unwrap(), &mut report);
        let messages: Vec<&str> = report.findings.iter().map(|found| found.message.as_str()).collect();
        assert_eq!(messages, ["the certificate expired on 2025-01-02"]);
    }

    #[test]
    fn health_members_and_certificates_are_judged() {
        let member = |name, role, live| json!({"name": name, "role": role, "live": live, "raftAddress": "192.0.2.1:6444"});
        let members = json!({"servers": [member("a", "leader", true), member("b", "voter", false), member("c", "learner", true)]});
        let certificates = json!({"rotating": true, "rows": [
            {"holder": "node", "name": "n", "expires": "2026-01-02", "expires_soon": true},
            {"holder": "node", "name": "m", "expires": null, "expires_soon": false}]});
        let mut cluster = crate::fixture::cluster(&[]);
        cluster.members = Some(Ok(from_value(members).unwrap()));
        let mut servers = Servers {
            version: "v1.37.0+litek8s".into(),
            readyz: Err(Failure::new(Some(500), "[+]ping ok\n[-]disk failed: the disk is full")),
            certificates: Some(Ok(from_value(certificates).unwrap())),
        };
        let expected = [
            "error the API: ServerNotReady",
            "error Server b: ServerDown",
            "warning Server c: NotVoting",
            "error the servers: NoQuorum",
            "warning the servers: TwoVoters",
            "warning the certificate of node n: CertificateExpires",
            "warning the CA: RotationUnfinished",
        ];
        assert_eq!(found(|report| check(&servers, &cluster, report)), expected);
        servers.readyz = Ok(String::new());
        cluster.members = Some(Err(Failure::new(Some(403), String::new())));
        servers.certificates = None;
        assert_eq!(found(|report| check(&servers, &cluster, report)), ["? the other servers: Forbidden"]);
    }
}
