//! The chart with `policy.enabled`, beside another runtime and the CNI project's plugins.

use anyhow::{Context, Result, ensure};
use litek8s_compat::eventually;
use litek8s_lab::Member;
use serde_json::json;

use super::network::{Network, pod, policy, tcp};
use super::{CLIENTS_ONLY, await_status};
use crate::chart::{CHART, NAMESPACE, Suite, installed_with};
use crate::chart_mesh;
use crate::chart_permissions::{AGENT, CONTROLLERS, expected, rules, with_token};

#[tokio::test]
async fn the_chart_enforces_policies_with_few_rights_and_leaves_nothing() -> Result<()> {
    let files = tempfile::tempdir()?;
    let values = [
        "mesh.enabled=true,mesh.clusterCIDR={10.42.0.0/16},vip.enabled=false,gateways.enabled=false,policy.enabled=false",
    ];
    let (cluster, helm) = installed_with("policychart", 2, CHART, &values).await?;
    let kubectl = &cluster.kubectl;
    let upgrade =
        |values| helm.ok(&["upgrade", "suite", CHART, "-n", NAMESPACE, "--reuse-values", "--set", values]);
    let before = [rules(&cluster, AGENT)?, rules(&cluster, CONTROLLERS)?];
    upgrade("policy.enabled=auto")?;
    let definition = "get,list,watch apiextensions.k8s.io/customresourcedefinitions";
    let agent = expected(&["list,watch litek8s.dev/nodepolicies", "patch litek8s.dev/nodepolicies/status"]);
    let controllers = expected(&[
        &format!("{definition} clusternetworkpolicies.policy.networking.k8s.io"),
        &format!("{definition} networkpolicystatuses.litek8s.dev"),
        &format!("{definition} nodepolicies.litek8s.dev"),
        "list,watch networking.k8s.io/networkpolicies",
        "list,watch policy.networking.k8s.io/clusternetworkpolicies",
        "patch policy.networking.k8s.io/clusternetworkpolicies/status",
        "list,watch /namespaces",
        "list,watch /pods",
        "list,watch /services kube-dns",
        "list,watch,create,patch,delete litek8s.dev/nodepolicies",
        "list,watch,create,patch,delete litek8s.dev/networkpolicystatuses",
    ]);
    for ((account, more), before) in [(AGENT, agent), (CONTROLLERS, controllers)].into_iter().zip(before) {
        let added = &rules(&cluster, account)? - &before;
        ensure!(added == more, "{account}: {:#?}", &added ^ &more);
    }

    let suite = Suite::start(&cluster, files.path())?;
    let network = Network::new(&cluster)?;
    for (name, number, role) in [("web", 1, "server"), ("far", 2, "client")] {
        let node = Member::Node(number);
        let address = chart_mesh::connect(&cluster, &node, files.path()).with_context(|| suite.logs())?;
        kubectl.apply(&pod(name, number, role).to_string())?;
        let status = json!({"status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}});
        kubectl.ok(&[
            "patch",
            "pod",
            name,
            "--subresource=status",
            "--type=merge",
            "-p",
            &status.to_string(),
        ])?;
        network.add_member(name, &chart_mesh::pod(&node), [address, String::new()]);
    }
    let (allowed, denied) =
        ([tcp("far", "web", 8080)], [tcp("far", "web", 9000), tcp("node-2", "web", 8080)]);
    network.expect(&denied, &[]).with_context(|| suite.logs())?;
    let held = network.hold(&denied[0])?;
    kubectl.apply(&policy("clients", CLIENTS_ONLY))?;
    await_status(&cluster, "clients", "InForce 1/1").with_context(|| suite.logs())?;
    network.require(&allowed, &denied)?;
    network.expect_reset(&held)?;

    // The agent of node-2 cannot acknowledge for node-1.
    let mut other = pod("agent", 2, "none");
    other["metadata"]["namespace"] = json!(NAMESPACE);
    other["spec"]["serviceAccountName"] = json!(AGENT);
    kubectl.apply(&other.to_string())?;
    let bound =
        ["-n", NAMESPACE, "create", "token", AGENT, "--bound-object-kind=Pod", "--bound-object-name=agent"];
    let other = with_token(&cluster, files.path(), kubectl.ok(&bound)?.trim())?;
    let part = kubectl.json(&["get", "nodepolicies", "--field-selector=spec.node=node-1"])?;
    let forged = json!({"apiVersion": "litek8s.dev/v1", "kind": "NodePolicy",
        "metadata": {"name": part["items"][0]["metadata"]["name"]}, "status": {"error": "forged"}});
    let refused =
        other.run(&["apply", "--server-side", "--subresource=status", "-f", "-"], &forged.to_string())?;
    ensure!(refused.stderr.contains("may only acknowledge its own"), "{refused:?}");

    suite.stop(&cluster)?;
    network.require(&[], &denied).context("without agents")?;
    upgrade("policy.enabled=false")?;
    let suite = Suite::start(&cluster, files.path())?;
    network.expect(&denied, &[]).with_context(|| suite.logs())?;
    eventually("the tables to be gone", || {
        let tables = cluster.run(&Member::Node(1), &["nft", "list", "tables"])?;
        ensure!(!tables.contains("litek8s-policy"), "{tables}");
        Ok(())
    })?;
    suite.stop(&cluster)?;
    eventually("only the definition of users' objects to be left", || {
        let left = kubectl.ok(&["get", "crd", "-o", "name"])?;
        let has_internal = left.contains("nodepolicies") || left.contains("networkpolicystatuses");
        ensure!(!has_internal && left.contains("clusternetworkpolicies"), "{left}");
        Ok(())
    })?;
    cluster.passed()
}
