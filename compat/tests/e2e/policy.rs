//! Network policy in a cluster, with real pods and packets. Scenarios share a cluster and its pods.
//!
//! ```text
//! node-1: web (server), near (client), stranger     node-2: api (server), far (client), alien
//! node-3: guest (client, in the namespace `other`)
//! ```

#[path = "policy/api_service.rs"]
mod api_service;
#[path = "policy/chart.rs"]
mod chart;
#[path = "policy/domain_names.rs"]
mod domain_names;
#[path = "policy/explain.rs"]
mod explain;
#[path = "policy/hand_over.rs"]
mod hand_over;
#[path = "policy/network.rs"]
mod network;
#[path = "policy/paths.rs"]
mod paths;
#[path = "policy/reports.rs"]
mod reports;
#[path = "policy/rules.rs"]
mod rules;
#[path = "policy/windows.rs"]
mod windows;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::Runtime;
use serde_json::json;

use network::{Network, pod, tcp};

/// Servers accept clients on TCP port 8080.
const CLIENTS_ONLY: &str = "{podSelector: {matchLabels: {role: server}}, \
    ingress: [{from: [{podSelector: {matchLabels: {role: client}}}], ports: [{port: 8080}]}]}";

/// A check with its name.
type Scenario = (&'static str, fn(&Network<'_>) -> Result<()>);

#[tokio::test]
async fn rules_mean_what_upstream_says_and_report_where_they_hold() -> Result<()> {
    run_all(
        "policyrules",
        &[
            ("peers and families", rules::peers_are_selected_in_both_families),
            ("named ports", rules::a_named_port_is_that_of_each_destination),
            ("protocols", rules::protocols_and_ranges_are_told_apart),
            ("ipBlock", rules::an_exception_denies_nothing),
            ("finished pods", rules::finished_and_host_network_pods_lend_no_address),
            ("open connections", rules::a_change_ends_the_connections_that_it_forbids_and_no_others),
            ("forged sources", rules::a_pod_cannot_send_as_another),
            ("tiers", rules::cluster_policies_are_asked_before_and_after),
            ("domain names", domain_names::an_address_is_allowed_for_the_pod_that_looked_it_up),
            ("audit", reports::an_audited_policy_counts_and_drops_nothing),
            ("status", reports::the_status_counts_only_nodes_that_acknowledged),
            ("too large", reports::a_policy_that_is_too_large_harms_no_other),
            ("not understood", reports::what_is_not_understood_fails_closed),
        ],
    )
    .await
}

#[tokio::test]
async fn policies_hold_on_every_path() -> Result<()> {
    run_all(
        "policypaths",
        &[
            ("Services", paths::a_service_is_judged_by_its_backend),
            // Before the next one makes VIPs the default for load balancers.
            ("explained sources", explain::the_source_is_the_one_that_the_pod_sees),
            ("LoadBalancer ports and VIPs", paths::outside_clients_are_judged_by_their_own_address),
            ("egress", paths::egress_covers_the_outside_and_the_node),
            ("DNS", paths::the_usual_rule_allows_dns),
            ("probes", paths::probes_pass_and_other_nodes_do_not),
            ("gateways", paths::egress_through_a_gateway_is_judged_by_its_destination),
            ("required egress", api_service::required_egress_leaves_the_api_open),
            ("explain", explain::the_answer_is_what_packets_do),
            ("a trusted LAN", paths::plain_routing_changes_no_verdict),
            ("relays", paths::a_relay_changes_no_verdict),
        ],
    )
    .await
}

/// Runs all scenarios, also after one has failed. Each starts without policies.
async fn run_all(name: &str, scenarios: &[Scenario]) -> Result<()> {
    let cluster = Cluster::with_pods(name, 3, Runtime::Auto, &["busybox"]).await?;
    let network = Network::new(&cluster)?;
    let server = |name, node, port: u16| {
        let mut pod = pod(name, node, "server");
        pod["spec"]["containers"][0]["ports"] = json!([{"name": "http", "containerPort": port}]);
        pod
    };
    let mut guest = pod("guest", 3, "client");
    guest["metadata"]["namespace"] = json!("other");
    cluster.kubectl.ok(&["create", "namespace", "other"])?;
    eventually("its account", || cluster.kubectl.ok(&["-n", "other", "get", "serviceaccount", "default"]))?;
    network.run_pods(&[
        server("web", 1, 8000),
        pod("near", 1, "client"),
        pod("stranger", 1, "none"),
        server("api", 2, 8080),
        pod("far", 2, "client"),
        pod("alien", 2, "none"),
        guest,
    ])?;
    ensure!(
        cluster.kubectl.ok(&["get", "nodepolicies", "-o", "name"])?.is_empty(),
        "written without policies"
    );

    let mut failures = Vec::new();
    for (name, scenario) in scenarios {
        let started = std::time::Instant::now();
        if let Err(error) = open(&network).and_then(|()| scenario(&network)) {
            let state = cluster.kubectl.ok(&["get", "netpolstatus,cnp,nodepolicies", "-A", "-o", "wide"]);
            failures.push(format!("{name}: {error:#}\n{}", state.unwrap_or_default()));
        }
        eprintln!("{name}: {:.1} s", started.elapsed().as_secs_f32());
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    cluster.passed()
}

/// Deletes all policies, and waits until the nodes have none.
fn open(network: &Network<'_>) -> Result<()> {
    network.cluster.kubectl.ok(&[
        "delete",
        "networkpolicies,clusternetworkpolicies",
        "--all",
        "--wait=false",
    ])?;
    let flows = [("alien", "web"), ("stranger", "api"), ("guest", "web"), ("guest", "api"), ("near", "far")];
    network.expect(&flows.map(|(from, to)| tcp(from, to, 9000)), &[])
}

/// The sum of the samples of a metric that have all these labels, such as `pod="web"`.
fn metric(text: &str, name: &str, labels: &[&str]) -> f64 {
    let samples =
        text.lines().filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])));
    let samples = samples.filter(|line| labels.iter().all(|label| line.contains(label)));
    samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

/// Waits until the status of a NetworkPolicy has this reason and count of nodes, as in `InForce 2/2`.
fn await_status(cluster: &Cluster, name: &str, wanted: &str) -> Result<()> {
    eventually(&format!("{name} to be {wanted}"), || {
        let template = "jsonpath={.status.conditions[0].reason} {.status.nodes}";
        let status = cluster.kubectl.ok(&["get", "networkpolicystatus", name, "-o", template])?;
        ensure!(status == wanted, "it is {status}");
        Ok(())
    })
}
