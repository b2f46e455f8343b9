//! Checks that a machine which changes its role stays in its cluster, and that the cluster no longer counts on its vote.

use std::time::{Duration, Instant};

use anyhow::Context;
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::pki;
use litek8s_daemon::servers::ServerUrl;
use serde::Deserialize;

use super::ranges::block_on;
use super::{Check, Finding};
use crate::machine::Machine;
use crate::plan::Plan;
use crate::service::{Role, Service};

const MEMBERS_PATH: &str = "/v1-litek8s/servers/:members";
/// How long a removal that has begun may take. It may still need this machine's vote.
const LEAVING_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
struct Members {
    servers: Vec<Member>,
}

#[derive(Deserialize)]
struct Member {
    name: String,
    role: String,
}

/// A dry run may come before the removal, so it only warns of a member.
pub(super) fn check(machine: &Machine, plan: &Plan, is_dry_run: bool) -> Vec<Finding> {
    let mut findings = Vec::from_iter(same_cluster(machine, plan));
    let Some(url) = &plan.service.join else { return findings };
    let voters = plan.change.retired.iter().filter(|it| it.role != Role::Agent && it.is_member(machine));
    for former in voters {
        let stored = former.witness_record(machine).and_then(|kept| Some(kept["name"].as_str()?.to_owned()));
        let name = stored.unwrap_or_else(|| former.name.clone());
        let tokens = tokens(machine, plan, former);
        let role = match former.witness_record(machine).filter(|_| tokens.is_empty()) {
            Some(kept) => role_of_witness(url, &kept),
            None => role_in_cluster(url, &tokens, &name),
        };
        findings.extend(judge(&name, url, role, is_dry_run));
    }
    findings
}

fn judge(
    name: &str,
    url: &ServerUrl,
    role: anyhow::Result<Option<String>>,
    is_dry_run: bool,
) -> Option<Finding> {
    match role {
        Ok(None) => None,
        Ok(Some(role)) => Some(Finding {
            is_failure: !is_dry_run,
            ..Check::Membership.fails(
                format!("{name} is still a member of the cluster ({role})"),
                format!("before you change its role, run `litek8s server remove {name}`"),
            )
        }),
        Err(error) => Some(Check::Membership.fails(
            format!("failed to ask {url} whether {name} has left the cluster: {}", error.root_cause()),
            "pass --server with the URL of another server of this cluster, and make sure that it is running",
        )),
    }
}

fn same_cluster(machine: &Machine, plan: &Plan) -> Option<Finding> {
    let of_node = || {
        let directory = plan.change.node()?.state_dir.as_ref()?;
        let earlier = machine.read(directory.join("earlier-ca.crt")).unwrap_or_default();
        Some(machine.read(directory.join("ca.crt"))? + &earlier)
    };
    let of_voter = |former: &Service| match former.witness_record(machine) {
        Some(kept) => Some(kept["ca"].as_str()?.to_owned()),
        None => machine.read(former.data_dir.as_ref()?.join("pki/ca.crt")),
    };
    let known = of_node().or_else(|| plan.change.retired.iter().find_map(of_voter))?;
    let token = plan.token.as_ref()?;
    (!token.is_short() && pki::pinned(&known, token.ca_hash()).is_none()).then(|| {
        Check::Membership.fails(
            "the token belongs to another cluster than this machine",
            "use a current token of this machine's cluster. To move the machine to another cluster, uninstall it first",
        )
    })
}

/// The tokens that may list the members: the given one, and those that the former service has kept.
fn tokens(machine: &Machine, plan: &Plan, former: &Service) -> Vec<JoinToken> {
    let own = former.token_files.as_ref().map(|[_, for_servers]| for_servers.clone());
    let files = own.into_iter().chain([former.role.file("-token").into()]);
    let kept = files.filter_map(|file| {
        let text = machine.read(file)?;
        text.trim().parse().or_else(|_| JoinToken::short("server", text.trim())).ok()
    });
    plan.token.clone().into_iter().filter(|token| token.user() == "server").chain(kept).collect()
}

/// A witness has erased its token, but the servers refuse its certificate once it has left.
fn role_of_witness(url: &ServerUrl, kept: &serde_json::Value) -> anyhow::Result<Option<String>> {
    let text = |key: &str| kept[key].as_str().unwrap_or_default().to_owned();
    let (ca, identity) = (text("ca"), pki::Identity { certificate: text("certificate"), key: text("key") });
    let is_member = block_on(|| litek8s_client::accepts_certificate(url, &ca, &identity))?;
    Ok(is_member.then(|| "witness".to_owned()))
}

fn role_in_cluster(url: &ServerUrl, tokens: &[JoinToken], name: &str) -> anyhow::Result<Option<String>> {
    let deadline = Instant::now() + LEAVING_TIMEOUT;
    loop {
        let mut answer = Err(anyhow::anyhow!("that needs the token in a server's server-token file"));
        for token in tokens {
            answer =
                answer.or_else(|_| block_on(|| litek8s_client::get_with_token(url, token, MEMBERS_PATH)));
        }
        let members: Members = serde_json::from_str(&answer?).context("invalid list of servers")?;
        let role = members.servers.into_iter().find(|member| member.name == name).map(|member| member.role);
        if role.as_deref() != Some("leaving") || Instant::now() >= deadline {
            return Ok(role);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_fails_except_in_a_dry_run_and_an_unanswered_question_always_does() {
        let url = "https://192.0.2.1:6443".parse().unwrap();
        let fails = |role, is_dry_run| judge("a", &url, role, is_dry_run).map(|finding| finding.is_failure);
        assert_eq!(fails(Ok(None), false), None);
        assert_eq!(fails(Ok(Some("voter".to_owned())), false), Some(true));
        assert_eq!(fails(Ok(Some("voter".to_owned())), true), Some(false));
        assert_eq!(fails(Err(anyhow::anyhow!("refused")), true), Some(true));
    }
}
