//! Checks that the ranges of pods and Services overlap no network or route of the machine, and proposes free ones.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::servers::ServerUrl;
use litek8s_kernel::{HostNetwork, Netns};
use serde::Deserialize;

use super::{Check, Finding};
use crate::machine::Machine;
use crate::plan::Plan;
use crate::service::{Range, Role};

/// A route with a shorter prefix is a default route, or a VPN's half of one.
const MIN_PREFIX: u8 = 8;
const RANGES_PATH: &str = "/v1-litek8s/ranges";

/// Where the ranges come from, which decides what an overlap means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// This installation sets them, and can set others.
    Chosen,
    /// A server has named them to a node that is about to join.
    Joining,
    /// The machine lives with them already or is no node, or they are only assumed.
    Other,
}

/// The server's document at [`RANGES_PATH`].
#[derive(Deserialize)]
struct ClusterRanges {
    pods: Vec<IpNet>,
    services: Vec<IpNet>,
}

pub(super) fn check(machine: &Machine, plan: &Plan) -> Vec<Finding> {
    let service = &plan.service;
    if service.role == Role::Witness {
        return Vec::new();
    }
    let unknown = |problem: String| {
        Check::Ranges
            .warns(problem, "compare `ip route` with the cluster's --cluster-cidr and --service-cidr")
    };
    let used: Vec<(IpNet, String)> = match block_on(host_networks) {
        Ok(networks) => networks.iter().map(|found| (found.network, found.to_string())).collect(),
        Err(error) => return vec![unknown(format!("failed to read the machine's networks: {error:#}"))],
    };
    let (mut ranges, mut origin, mut findings) = (service.ranges.clone(), Origin::Other, Vec::new());
    let is_new = !service.is_member(machine);
    let is_changed = plan.earlier.as_ref().is_some_and(|earlier| earlier.ranges != ranges);
    if (is_new && service.join.is_none()) || (!is_new && is_changed) {
        origin = Origin::Chosen;
    } else if let (Some(server), Some(token)) = (&service.join, &plan.token) {
        match block_on(|| cluster_ranges(server, token)) {
            Ok(ClusterRanges { pods, services }) => {
                (ranges[0].networks, ranges[1].networks) = (pods, services);
                if is_new && service.state_dir.is_some() && !plan.change.has_node() {
                    origin = Origin::Joining;
                }
            }
            Err(error) if is_new => {
                findings
                    .push(unknown(format!("failed to ask {server} for its ranges: {}", error.root_cause())));
            }
            // The token of a member may have expired long ago.
            Err(_) => {}
        }
    }
    findings.extend(judge(&ranges, &used, origin));
    findings
}

async fn host_networks() -> anyhow::Result<Vec<HostNetwork>> {
    Ok(HostNetwork::list(&Netns::current()?).await?)
}

async fn cluster_ranges(server: &ServerUrl, token: &JoinToken) -> anyhow::Result<ClusterRanges> {
    Ok(serde_json::from_str(&litek8s_client::get_with_token(server, token, RANGES_PATH).await?)?)
}

/// Runs a future on a thread of its own, because the caller's may be that of a runtime.
pub(super) fn block_on<T: Send, F: Future<Output = anyhow::Result<T>>>(
    start: impl FnOnce() -> F + Send,
) -> anyhow::Result<T> {
    let run = move || -> anyhow::Result<T> {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(start())
    };
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn judge(ranges: &[Range], used: &[(IpNet, String)], origin: Origin) -> Option<Finding> {
    let used = || used.iter().filter(|(network, _)| network.prefix_len() >= MIN_PREFIX);
    let mut taken: Vec<IpNet> = used().map(|(network, _)| *network).collect();
    taken.extend(ranges.iter().flat_map(|range| &range.networks));
    let (mut problems, mut flags) = (Vec::new(), Vec::new());
    for Range { flag, networks } in ranges {
        let (mut values, known) = (Vec::new(), problems.len());
        for &network in networks {
            let Some((_, name)) = used().find(|(other, _)| overlaps(network, *other)) else {
                values.push(network.to_string());
                continue;
            };
            problems.push(format!("--{flag} {network} overlaps this machine's {name}"));
            let free = candidates(network).find(|free| !taken.iter().any(|other| overlaps(*free, *other)));
            taken.extend(free);
            values.push(free.map_or("FREE-RANGE".to_owned(), |free| free.to_string()));
        }
        if problems.len() > known {
            flags.push(format!("--{flag} {}", values.join(",")));
        }
    }
    let (problem, flags) = (problems.join("; "), flags.join(" "));
    let renumber = format!("renumber that network, or create a new cluster with {flags}");
    (!problem.is_empty()).then(|| match origin {
        Origin::Chosen => Check::Ranges.fails(problem, format!("pass {flags}")),
        Origin::Joining => Check::Ranges.fails(format!("the cluster's {problem}"), renumber),
        Origin::Other => {
            Check::Ranges.warns(problem, format!("unless the cluster has other ranges, {renumber}"))
        }
    })
}

fn overlaps(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// Private networks of the same size, and in IPv4 of at most a /16. Docker takes its own upwards from 172.17.0.0.
fn candidates(like: IpNet) -> impl Iterator<Item = IpNet> {
    let four = (44..=255).map(|second| (10, second)).chain((20..=31).rev().map(|second| (172, second)));
    let four = four.map(|(first, second)| IpAddr::from(Ipv4Addr::new(first, second, 0, 0)));
    let six = (0xfd44..=0xfdff).map(|first| IpAddr::from(Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0)));
    let starts = four.chain(six).filter(move |start| start.is_ipv4() == like.addr().is_ipv4());
    starts.filter_map(move |start| IpNet::new(start, like.prefix_len().max(16)).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Role;
    use crate::testing::service;

    #[test]
    fn an_overlap_is_refused_with_ranges_that_pass() {
        let dual = "--cluster-cidr 10.42.0.0/16,fd42::/56";
        for (given, networks, expected) in [
            ("", "192.168.1.0/24 0.0.0.0/0 0.0.0.0/1", None),
            ("", "10.42.0.0/24 10.44.3.0/24", Some("--cluster-cidr 10.45.0.0/16")),
            ("", "10.43.7.7/32", Some("--service-cidr 10.44.0.0/16")),
            ("", "10.0.0.0/8", Some("--cluster-cidr 172.31.0.0/16 --service-cidr 172.30.0.0/16")),
            (dual, "fd42::/64", Some("--cluster-cidr 10.42.0.0/16,fd44::/56")),
        ] {
            let used: Vec<(IpNet, String)> =
                networks.split(' ').map(|one| (one.parse().unwrap(), one.to_owned())).collect();
            let found =
                |flags: &str, origin: Origin| judge(&service(Role::Server, flags).ranges, &used, origin);
            let refusal = found(given, Origin::Chosen).map(|finding| (finding.is_failure, finding.cure));
            assert_eq!(refusal, expected.map(|flags| (true, format!("pass {flags}"))));
            for (origin, fails) in [(Origin::Joining, true), (Origin::Other, false)] {
                assert_eq!(found(given, origin).map(|finding| finding.is_failure), expected.map(|_| fails));
            }
            assert!(found(expected.unwrap_or(given), Origin::Chosen).is_none());
        }
    }
}
