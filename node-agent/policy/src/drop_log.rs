//! Logs dropped packets, and those that audit mode would drop. The kernel limits each pod and policy; this file limits
//! the node as a whole.

use std::time::Duration;

use litek8s_kernel::{LOG_CHAIN_PREFIX, LoggedPacket, PacketLog};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::compile::DropSite;
use crate::gate::Applied;
use crate::view::numbered_protocol;

const LINES_PER_SECOND: u32 = 20;

/// Returns if the socket fails.
pub(crate) async fn run(log: PacketLog, applied: watch::Receiver<Applied>) {
    let (mut since, mut lines) = (Instant::now(), 0);
    loop {
        let packets = match log.next().await {
            Ok(packets) => packets,
            Err(error) => {
                return tracing::warn!(%error, "failed to receive dropped packets; no more are logged");
            }
        };
        if since.elapsed() >= Duration::from_secs(1) {
            (since, lines) = (Instant::now(), 0);
        }
        let sites = applied.borrow().sites.clone();
        for packet in packets {
            let site = packet.chain.strip_prefix(LOG_CHAIN_PREFIX).and_then(|chain| sites.get(chain));
            if let Some(site) = site.filter(|_| lines < LINES_PER_SECOND) {
                lines += 1;
                write(site, &packet);
            }
        }
    }
}

fn write(site: &DropSite, packet: &LoggedPacket) {
    let protocol = numbered_protocol(packet.protocol)
        .map_or_else(|| packet.protocol.to_string(), |known| known.name().to_owned());
    tracing::info!(
        pod = %format_args!("{}/{}", site.namespace, site.pod),
        policy = %site.policy,
        direction = %site.direction.name(),
        %protocol,
        source = %packet.source,
        destination = %packet.destination,
        "{}",
        if site.audit { "would drop packet" } else { "dropped packet" }
    );
}
