//! A gateway pod in one home leads pods of another to a network that only its home reaches.

use anyhow::{Result, ensure};
use litek8s_compat::within;
use litek8s_lab::{Home, Layout, Member, Nat};

use super::gateways::gateway;
use super::homes::{GUARD, Mesh, pod};
use super::manifests::{dual_config, list};

#[tokio::test]
async fn a_gateway_is_reached_through_a_relay_and_directly() -> Result<()> {
    let nodes = [1, 2].map(Member::Node);
    let [client, edge] = &nodes;
    let homes = vec![Home { nodes: 1, nat: Nat::Random, ..Home::default() }; 2];
    let mesh = Mesh::up("meshgateway", Layout { homes, ..Layout::homes() }, &nodes).await?;
    let cluster = &mesh.cluster;
    cluster.run(&pod(edge), &["ip", "addr", "add", "172.30.0.1/24", "dev", "lo"])?;
    cluster.kubectl.ok(&[
        "label",
        "--overwrite",
        "pod",
        "node-2",
        "app=edge",
        "netwrangler.dev/gateway=enabled",
    ])?;
    cluster.kubectl.apply(&list(&[dual_config(), gateway("edge", "172.30.0.0/24")]))?;
    let reached = |way| {
        mesh.goes(client, edge, way)?;
        let seen = within(GUARD, way, || cluster.ask(&pod(client), "http://172.30.0.1/client", None))?;
        ensure!(seen == mesh.address(client)?.to_string(), "{way}: seen as {seen}");
        Ok(())
    };
    reached("via server")?;
    mesh.dev(&["forward", "home-1"])?;
    mesh.goes(client, edge, "direct")?;
    // Otherwise packets could still take the relay unnoticed.
    cluster.run(
        &Member::Server,
        &["nft", "table inet closed { chain relayed { type filter hook forward priority 0; drop; }; }"],
    )?;
    reached("direct")?;
    cluster.passed()
}
