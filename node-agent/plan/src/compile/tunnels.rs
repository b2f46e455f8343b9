//! Gateway pods behind the WireGuard interfaces of other programs. WireGuard delivers a packet to the peer that has its
//! destination among its allowed IPs. So a gateway's destination has to be added to the allowed IPs of the peer that
//! the pod is behind. Since a network can be at only one peer of an interface, only the pods behind that peer are used.
//! Allowed IPs that the interface's owner set are never moved.
//!
//! Only the kernel's WireGuard interfaces are detected, not those of a program in user space.

use std::collections::BTreeMap;

use ipnet::IpNet;

use super::{Plan, gateway};
use crate::{AllowedIp, Facts, GatewayPod, NextHop, PeerKey, Tunnel};

/// A pod behind a peer, and the route to it.
struct Behind<'a> {
    pod: &'a GatewayPod,
    way: &'a NextHop,
    peer: PeerKey,
}

/// The next hops that can carry packets to the destination. The required allowed IPs are added to the plan, and pods
/// that no packet would reach are added to `unusable`.
pub(super) fn passable<'a>(
    plan: &mut Plan,
    facts: &Facts,
    destination: IpNet,
    ways: Vec<(&'a GatewayPod, &'a NextHop)>,
    unusable: &mut Vec<String>,
) -> Vec<&'a NextHop> {
    let mut passable = Vec::new();
    let mut behind: BTreeMap<&str, Vec<Behind<'a>>> = BTreeMap::new();
    for (pod, way) in ways {
        let interface = way.interface.as_str();
        let Some(tunnel) = facts.tunnels.get(interface) else {
            passable.push(way);
            continue;
        };
        match tunnel.peer_of(pod.address.into()) {
            Some(peer) => behind.entry(interface).or_default().push(Behind { pod, way, peer }),
            None => {
                unusable.push(gateway::unusable(
                    pod,
                    &format!("no WireGuard peer of {interface} has its address in AllowedIPs"),
                ));
            }
        }
    }
    for (interface, mut pods) in behind {
        pods.sort_by_key(|behind| behind.pod.address);
        let key = AllowedIp { interface: interface.to_owned(), network: destination };
        let chosen = choose(plan, facts, &facts.tunnels[interface], &key, &pods);
        for Behind { pod, way, peer } in pods {
            match chosen {
                Ok(chosen) if chosen == peer => passable.push(way),
                Ok(chosen) | Err(chosen) => {
                    let why = format!(
                        "{interface} routes {destination} to the WireGuard peer {chosen} instead of {peer}"
                    );
                    unusable.push(gateway::unusable(pod, &why));
                }
            }
        }
        if let Ok(chosen) = chosen
            && facts.tunnels[interface].peer_of(destination) != Some(chosen)
        {
            plan.desired.allowed_ips.insert(key, chosen);
        }
    }
    passable
}

/// Chooses the peer that gets the destination. The error is the peer that already has it and leads to none of the pods.
///
/// A peer that got the destination from the interface's owner keeps it. Otherwise the peer that has it from the agent
/// keeps it while it leads to a pod, so that no connection is cut. Otherwise the peer of the first pod gets it.
fn choose(
    plan: &Plan,
    facts: &Facts,
    tunnel: &Tunnel,
    key: &AllowedIp,
    pods: &[Behind<'_>],
) -> Result<PeerKey, PeerKey> {
    let leads = |peer: &PeerKey| pods.iter().any(|behind| behind.peer == *peer);
    if let Some(holder) = tunnel.holder(key.network).or_else(|| plan.desired.allowed_ips.get(key).copied()) {
        return if leads(&holder) { Ok(holder) } else { Err(holder) };
    }
    let kept = facts.allowed_ips.get(key).copied().filter(leads);
    Ok(kept.unwrap_or(pods[0].peer))
}
