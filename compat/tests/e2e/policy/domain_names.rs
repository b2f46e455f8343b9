//! `domainNames` in a ClusterNetworkPolicy. The names are static hosts, which lead to the machine outside.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{eventually, within};
use litek8s_lab::{Member, Role};

use super::explain::says;
use super::network::{Network, OUTSIDE, tcp};
use super::rules::cluster_policy;
use crate::hardening::blocks;

const PAGE: &str = include_str!("../../../../docs/networking/network-policy.md");

fn rules(name: &str) -> String {
    let accepted = format!("{{action: Accept, to: [{{domainNames: ['{name}']}}]}}");
    let denied = "{action: Deny, to: [{networks: [198.51.100.0/24, 198.18.0.0/15, '2001:db8:51::/48']}]}";
    cluster_policy("names", "Admin", "1", &format!("egress: [{accepted}, {denied}]"))
}

pub(super) fn an_address_is_allowed_for_the_pod_that_looked_it_up(network: &Network<'_>) -> Result<()> {
    let (cluster, kubectl) = (network.cluster, &network.cluster.kubectl);
    let enforce = |name: &str| {
        kubectl.apply(&rules(name))?;
        kubectl.ok(&["wait", "--for=condition=Enforced", "cnp/names", "--timeout=60s"])
    };
    let hosts = format!(
        "--from-literal=hosts={OUTSIDE} api.example.org other.example\n2001:db8:51::1 api.example.org"
    );
    kubectl.ok(&["create", "configmap", "-n", "kube-system", "litek8s-dns", &hosts])?;
    let _server = cluster.responder(&Member::Outside, 8099)?;
    let (web, from) = (cluster.pod("web"), |client| tcp(client, "outside", 9000));
    enforce("*.example.org")?;
    eventually("the name", || web.shell("nslookup -type=a other.example."))?;
    network.require(&[from("near")], &[from("web"), from("web").v6(), from("api")])?;

    // A SYN that was dropped would be repeated after a second, and counted.
    let dropped = || -> Result<f64> {
        let metrics = cluster.api().raw("/api/v1/nodes/node-1/proxy/metrics")?;
        Ok(super::metric(&metrics, "litek8s_policy_dropped_packets_total", &[r#"pod="web""#]))
    };
    let before = dropped()?;
    ensure!(before > 0.0, "drops are not counted");
    web.shell("nslookup api.example.org. >/dev/null && wget -qO- http://198.51.100.1:8099/")?;
    ensure!(dropped()? == before, "the first connection had to be repeated");
    network.require(&[from("web"), from("web").v6()], &[from("api")])?;
    says(cluster, "web api.example.org 443", &["allowed", "ClusterNetworkPolicy names"])?;
    says(cluster, "web other.example 443", &["denied"])?;

    let held = network.hold(&from("web"))?;
    cluster.lab.kill(Role::Agent, &Member::Node(1))?;
    ensure!(
        crate::dev_cluster::dev(cluster.lab.topology().name().as_str(), &["start", "node-1"])?
            .status
            .success()
    );
    cluster.await_agent(&Member::Node(1))?;
    // The address expires, and a change of the policy has all connections judged again.
    within(Duration::from_secs(150), "the address to expire", || {
        let sets = cluster.run(&Member::Node(1), &["nft", "list table inet litek8s-policy"])?;
        ensure!(!sets.contains(&format!(". {OUTSIDE}")), "{sets}");
        Ok(())
    })?;
    enforce("api.example.org")?;
    network.require(&[from("near")], &[from("web")])?;
    network.require_open(&held)?;
    enforce("www.example.org")?;
    network.expect_reset(&held)?;

    kubectl.ok(&["delete", "cnp/names"])?;
    let example = blocks(PAGE, "yaml").into_iter().find(|block| block.contains("domainNames"));
    kubectl.apply(&example.context("the page has no example")?.replace(": shop}", ": default}"))?;
    kubectl.ok(&["wait", "--for=condition=Enforced", "cnp/shop-egress", "--timeout=60s"])?;
    network.require(&[tcp("near", "api", 9000)], &[from("near")])?;
    cluster.pod("near").shell("nslookup api.example.org. >/dev/null")?;
    network.require(&[from("near")], &[from("far")])?;
    kubectl.ok(&["delete", "configmap", "-n", "kube-system", "litek8s-dns"]).map(drop)
}
