//! Follows the VIPs of all nodes, and tells the reachability component which of them to probe.

use std::time::Duration;

use litek8s_crds::VipAddress;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::watches::News;
use crate::change::Change;
use crate::probe_results::send_if_changed;
use crate::probe_targets::VipTargets;
use crate::vip::monitored::MonitoredNodes;
use crate::vip::owner::Event;
use crate::vip::vips;

/// The shortest time between two updates of the targets, each of which reads all VipAddresses. A much longer
/// one would leave a deleted VIP among the targets until its silence counts against its node.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until the sender of `news` is gone.
pub(super) async fn run(
    own: &str,
    mut news: mpsc::Receiver<News>,
    targets: &watch::Sender<VipTargets>,
    events: &mpsc::Sender<Event>,
) {
    let mut index = MonitoredNodes::new(own);
    let (mut is_outdated, mut next_update) = (false, Instant::now());
    loop {
        tokio::select! {
            received = news.recv() => {
                match received {
                    Some(News::Address(change)) => {
                        if let Change::Apply(address) = &change
                            && let Some(leaves) = leaves(own, address)
                        {
                            // If the event is lost, the address's next holder probes for it before it uses it.
                            let _ = events.try_send(leaves);
                        }
                        index.apply_address(change);
                    }
                    Some(News::Network(change)) => {
                        is_outdated |= index.apply_network(*change);
                        continue;
                    }
                    Some(News::Node(change)) => index.apply_node(change),
                    None => return,
                }
                is_outdated = true;
            }
            () = sleep_until(next_update), if is_outdated => {
                let updated = index.targets(&targets.borrow());
                send_if_changed(targets, updated);
                (is_outdated, next_update) = (false, Instant::now() + UPDATE_INTERVAL);
            }
        }
    }
}

/// The event for a VipAddress that another node is releasing, or is about to. This node may be its next holder.
pub(crate) fn leaves(own: &str, address: &VipAddress) -> Option<Event> {
    let spec = &address.spec;
    let status = address.status.as_ref();
    let comes = status.and_then(|status| status.next_node.as_deref()) == Some(own);
    if spec.node == own || !(comes || vips::waits(address)) {
        return None;
    }
    let cidr: ipnet::IpNet = spec.virtual_cidr.parse().ok()?;
    let mac = status.and_then(|status| status.hardware_address.as_deref()).and_then(vips::read_mac);
    Some(Event::Leaves { address: cidr.addr(), mac, comes: comes.then(|| spec.network.clone()) })
}
