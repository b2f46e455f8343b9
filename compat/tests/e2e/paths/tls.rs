//! The relay over TLS, for a home whose line blocks UDP.

use anyhow::{Context, Result, ensure};
use litek8s_compat::Background;
use litek8s_lab::{Home, Layout, Member, Role};

use super::{HOME, ONE, TWO, has_kind, prints};
use crate::homes::{BEHIND_NAT, GUARD, Mesh};

const SERVER: Member = Member::Server;
/// An HTTP proxy that knows only `CONNECT`.
const PROXY: &str = r#"
import asyncio
async def copy(reader, writer):
    try:
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
    finally:
        writer.close()
async def serve(reader, writer):
    host, port = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode().rsplit(":", 1)
    far = await asyncio.open_connection(host, int(port))
    writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
    await asyncio.gather(copy(reader, far[1]), copy(far[0], writer), return_exceptions=True)
async def main():
    await (await asyncio.start_server(serve, "10.99.0.1", 3128)).serve_forever()
asyncio.run(main())
"#;

async fn two_homes(name: &str) -> Result<Mesh> {
    let homes = vec![Home { nodes: 1, ..Home::default() }; 2];
    Mesh::up(name, Layout { homes, ..Layout::homes() }, &[ONE, TWO, SERVER]).await
}

/// Makes the first home's router drop the forwarded packets that match.
fn block(mesh: &Mesh, matches: &str) -> Result<()> {
    let table = format!(
        "table inet blocked {{ chain through {{ type filter hook forward priority -10; {matches} drop; }}; }}"
    );
    mesh.cluster.run(&HOME, &["nft", &table]).map(drop)
}

#[tokio::test]
async fn a_home_without_udp_is_relayed_until_udp_returns() -> Result<()> {
    let mesh = two_homes("pathtls").await?;
    mesh.goes(&ONE, &TWO, "direct")?;
    let pulse = mesh.pulse(&ONE, &TWO)?;
    block(&mesh, "meta l4proto udp")?;
    has_kind(&mesh, &ONE, &SERVER, "tls")?;
    mesh.goes(&ONE, &TWO, "via server")?;
    mesh.all_ask()?;
    pulse.lives()?;
    mesh.is(&ONE, BEHIND_NAT, "True", "UDPBlocked")?;
    mesh.is(&ONE, "NetworkUnavailable", "False", "InMesh")?;
    prints(&mesh, "tree", "to server, WireGuard over TLS: the network of node-1 blocks UDP")?;
    prints(&mesh, "doctor", "is relayed over TLS")?;
    ensure!(!mesh.says(&SERVER, "peers")?.to_string().contains("127.0.0.1"));

    // The connection ends with the agent, and the next one opens another.
    mesh.cluster.lab.kill(Role::Agent, &ONE)?;
    mesh.dev(&["start", "node-1"])?;
    mesh.all_ask()?;
    pulse.lives()?;

    mesh.cluster.run(&HOME, &["nft", "delete table inet blocked"])?;
    has_kind(&mesh, &ONE, &SERVER, "udp")?;
    mesh.is(&ONE, BEHIND_NAT, "True", "EndpointIndependent")?;
    pulse.answers_within(GUARD)?;
    pulse.lives()?;
    mesh.cluster.passed()
}

#[tokio::test]
async fn an_http_proxy_is_enough() -> Result<()> {
    let mesh = two_homes("pathproxy").await?;
    let (cluster, lab) = (&mesh.cluster, &mesh.cluster.lab);
    let _proxy = cluster.start(&HOME, &["python3", "-c", PROXY])?;
    let line =
        std::fs::read_to_string(format!("/proc/{}/cmdline", lab.process(Role::Agent, &ONE)?.running.pid))?;
    let (program, arguments) = line.trim_end_matches('\0').split_once('\0').context("no arguments")?;
    lab.kill(Role::Agent, &ONE)?;
    block(&mesh, "")?;
    let mut agent = lab.exec(&ONE, program);
    agent
        .args(arguments.split('\0'))
        .env("HTTPS_PROXY", "http://10.99.0.1:3128")
        .env("NO_PROXY", "localhost");
    let _agent = Background::start(agent)?;
    has_kind(&mesh, &ONE, &SERVER, "tls")?;
    mesh.all_ask()?;
    cluster.passed()
}

mod long {
    use litek8s_compat::within;
    use litek8s_lab::Part;

    use super::*;
    use crate::homes::pod;

    #[tokio::test]
    async fn the_relay_leaves_a_dead_server_without_a_quorum() -> Result<()> {
        let homes = vec![Home { nodes: 1, drops: Some(Part::Udp), ..Home::default() }];
        let layout = Layout { servers: 3, servers_are_nodes: true, homes, ..Layout::default() };
        let mut servers = vec![SERVER, Member::Peer(2), Member::Peer(3)];
        let mesh = Mesh::up("pathdeadrelay", layout, &[&[ONE], servers.as_slice()].concat()).await?;
        mesh.all_ask()?;
        let relay = within(GUARD, "a relay over TLS", || {
            let paths = mesh.says(&ONE, "paths")?;
            let is_relay = |server: &Member| paths["peers"][server.to_string()]["kind"] == "tls";
            servers.iter().position(is_relay).with_context(|| paths.to_string())
        })?;
        for dead in [servers.remove(relay), servers.remove(0)] {
            mesh.cluster.lab.power_off(&dead).await?;
        }
        let url = format!("http://{}/", mesh.address(&servers[0])?);
        within(GUARD, "an answer from the last server's pod", || mesh.cluster.ask(&pod(&ONE), &url, None))?;
        mesh.cluster.passed()
    }
}
