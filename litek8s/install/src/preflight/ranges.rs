//! Checks that the ranges of pods and Services overlap no network or route of the machine, and proposes free ones.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use litek8s_kernel::{HostNetwork, Netns};

use super::{Check, Finding};
use crate::machine::Machine;
use crate::plan::Plan;
use crate::service::Range;

/// A route with a shorter prefix is a default route, or a VPN's half of one.
const MIN_PREFIX: u8 = 8;

pub(super) fn check(machine: &Machine, plan: &Plan) -> Option<Finding> {
    let service = &plan.service;
    let networks = match host_networks() {
        Ok(networks) => networks,
        Err(error) => {
            let problem = format!("failed to read the machine's networks: {error:#}");
            return Some(
                Check::Ranges.warns(problem, "compare `ip route` with --cluster-cidr and --service-cidr"),
            );
        }
    };
    let used: Vec<(IpNet, String)> =
        networks.iter().map(|found| (found.network, found.to_string())).collect();
    let is_new_cluster = service.join.is_none() && !service.is_member(machine);
    judge(&service.ranges, &used, is_new_cluster)
}

fn host_networks() -> anyhow::Result<Vec<HostNetwork>> {
    let netns = Netns::current()?;
    netns.run(|| -> anyhow::Result<Vec<HostNetwork>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(runtime.block_on(HostNetwork::list(&netns))?)
    })?
}

/// Only a new cluster is sure to have the ranges of the flags, and can be given others.
fn judge(ranges: &[Range], used: &[(IpNet, String)], is_new_cluster: bool) -> Option<Finding> {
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
    (!problem.is_empty()).then(|| {
        if is_new_cluster {
            return Check::Ranges.fails(problem, format!("give {flags}"));
        }
        let fix = format!(
            "unless the cluster has other ranges, renumber that network, or make a new cluster with {flags}"
        );
        Check::Ranges.warns(problem, fix)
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
                |flags: &str, is_new: bool| judge(&service(Role::Server, flags).ranges, &used, is_new);
            let refusal = found(given, true).map(|finding| (finding.is_failure, finding.cure));
            assert_eq!(refusal, expected.map(|flags| (true, format!("give {flags}"))));
            assert_eq!(found(given, false).map(|finding| finding.is_failure), expected.map(|_| false));
            assert!(found(expected.unwrap_or(given), true).is_none());
        }
    }
}
