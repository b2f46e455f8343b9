//! The first link of a member that knows only the URL of a server. One behind NAT has to dial it, or no leader could
//! ever send it the list of members.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use litek8s_daemon::pki::Identity;
use litek8s_daemon::servers::ServerUrl;

use crate::joining::told;
use crate::peers::Peers;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Dials the Raft port of the server at `url`, at that host if it answers there. The URL may be that of a load balancer,
/// so otherwise all advertised addresses are tried. `identity` is this member's certificate.
///
/// # Errors
/// When no Raft port answers.
pub async fn introduce(
    peers: &Arc<Peers>,
    url: &str,
    ca: &str,
    identity: Option<&Identity>,
) -> anyhow::Result<()> {
    let told = told(url, ca, identity).await?;
    let port =
        told.raft_address.parse::<SocketAddr>().with_context(|| format!("{url} has no Raft port"))?.port();
    let given = with_port(&url.parse()?, port);
    let Err(error) = peers.introduce(&given).await else { return Ok(()) };
    let mut others: BTreeSet<String> = told.servers.iter().map(|server| with_port(server, port)).collect();
    others.insert(told.raft_address);
    others.remove(&given);
    let attempts: Vec<_> = others.iter().map(|address| peers.introduce(address)).collect();
    if join_all(attempts).await.iter().any(Result::is_ok) { Ok(()) } else { Err(error).context(given) }
}

/// Repeats [`introduce`] whenever there is no link. `identity` reads the certificate, which may be renewed meanwhile.
pub async fn run(
    peers: &Arc<Peers>,
    url: &str,
    ca: &str,
    identity: impl Fn() -> Option<Identity>,
) -> Infallible {
    let mut reported = false;
    loop {
        if peers.paths().is_empty()
            && let Err(error) = introduce(peers, url, ca, identity().as_ref()).await
            && !std::mem::replace(&mut reported, true)
        {
            tracing::info!(error = format!("{error:#}"), "failed to reach a server's Raft port, retrying");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

fn with_port(server: &ServerUrl, port: u16) -> String {
    match server.host().parse::<IpAddr>() {
        Ok(address) => SocketAddr::new(address, port).to_string(),
        Err(_) => format!("{}:{port}", server.host()),
    }
}
