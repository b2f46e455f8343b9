//! Adds the destination of a VipGateway to the allowed IPs of another program's WireGuard interface, and removes it
//! again.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::api::{Api, eventually};
use crate::node::{Place, api};

const DESTINATION: &str = "172.30.0.0/16";
/// The interval at which the agent compares everything with the kernel.
const FULL_PASS: Duration = Duration::from_secs(20);

/// A WireGuard interface with two peers. The pod 10.42.2.5 is behind the first one.
struct Tunnel<'a> {
    place: &'a Place,
    peers: [String; 2],
}

impl<'a> Tunnel<'a> {
    fn new(place: &'a Place) -> Self {
        place
            .sh("ip addr add 198.51.100.1/24 dev eth1; ip link add wg0 type wireguard; ip link set wg0 up; \
                  ip addr add 10.42.1.1/32 dev wg0; ip route add 10.42.2.0/24 dev wg0");
        let key = || place.sh("wg genkey | wg pubkey").trim().to_owned();
        let tunnel = Self { place, peers: [key(), key()] };
        tunnel.owner_sets(0, "10.42.2.0/24,192.0.2.128/25");
        tunnel.owner_sets(1, "10.42.3.0/24");
        tunnel
    }

    fn owner_sets(&self, peer: usize, networks: &str) {
        let key = &self.peers[peer];
        self.place.sh(&format!("wg set wg0 peer {key} endpoint 198.51.100.9:51820 allowed-ips {networks}"));
    }

    /// The allowed IPs of each peer, sorted.
    fn allowed(&self) -> [Vec<String>; 2] {
        let all = self.place.sh("wg show wg0 allowed-ips");
        self.peers.clone().map(|key| {
            let line = all.lines().find_map(|line| line.strip_prefix(&key)).unwrap();
            let mut networks: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            networks.sort();
            networks
        })
    }

    fn given(&self) -> [bool; 2] {
        self.allowed().map(|networks| networks.iter().any(|network| network == DESTINATION))
    }

    /// Moves the pod's network to a peer. Returns the time until the destination has followed.
    async fn move_pod(&self, peer: usize) -> Duration {
        self.owner_sets(peer, ["10.42.2.0/24,192.0.2.128/25", "10.42.2.0/24,10.42.3.0/24"][peer]);
        let started = Instant::now();
        eventually("it follows the pod", || self.given() == [peer == 0, peer == 1]).await;
        started.elapsed()
    }
}

fn put_gateway(api: &Api) {
    api.put(
        "vipgateways",
        json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipGateway", "metadata": {"name": "office"},
            "spec": {"destinationCIDR": DESTINATION, "routeTable": 200, "routingPriority": 100,
                "podSelector": {"matchLabels": {"app": "vpn"}}}}),
    );
    api.put(
        "viproutes",
        json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipRoute", "metadata": {"name": "vpn-office"},
            "spec": {"gateway": "office", "pod": {"namespace": "edge", "name": "vpn"}, "podIP": "10.42.2.5",
                "node": "n2", "destinationCIDR": DESTINATION, "routeTable": 200, "routingPriority": 100}}),
    );
}

#[test]
fn the_destination_is_given_to_the_pods_peer_for_as_long_as_the_gateway_is_there() {
    Place::run(|place| async move {
        let tunnel = Tunnel::new(&place);
        let before = tunnel.allowed();
        let api = api();
        put_gateway(&api);
        let end = CancellationToken::new();
        let server = api.serve(end.clone()).await;
        let agent = place.agent(server);
        eventually("the pod's peer has the destination", || tunnel.given() == [true, false]).await;
        // `ip` fails for a table that has had no route yet.
        let is_route = |line: &str| line.contains("dev wg0") && line.contains("table 200 ");
        eventually("and its route", || place.sh("ip route show table all").lines().any(is_route)).await;

        // The kernel sends no notification about these changes. Without polling, each move after the first would wait
        // for the next full pass. A single move proves nothing: it is slow while the kernel loads modules.
        tunnel.move_pod(1).await;
        let mut is_polled = false;
        for _ in 0..10 {
            is_polled = tunnel.move_pod(0).await.min(tunnel.move_pod(1).await) < FULL_PASS / 2;
            if is_polled {
                break;
            }
        }
        assert!(is_polled, "only full passes follow the pod");

        // The agent's exit leaves the allowed IP in place, and the next agent recognises it as the agent's own.
        agent.stop().await;
        assert_eq!(tunnel.given(), [false, true], "the agent's end leaves traffic running");
        let agent = place.agent(server);
        api.delete("viproutes", "vpn-office");
        api.delete("vipgateways", "office");
        tunnel.owner_sets(0, "10.42.2.0/24,192.0.2.128/25");
        eventually("it goes with the gateway", || tunnel.given() == [false, false]).await;
        assert_eq!(tunnel.allowed(), before, "all else is as its owner left it");

        // The same while the API is unreachable.
        put_gateway(&api);
        eventually("it is back", || tunnel.given() == [true, false]).await;
        agent.stop().await;
        place.cleanup().await;
        assert_eq!(tunnel.allowed(), before);
        end.cancel();
    });
}

#[test]
fn a_destination_around_the_tunnels_endpoint_is_closed_but_for_that_address() {
    Place::run(|place| async move {
        let tunnel = Tunnel::new(&place);
        // The destination contains the peer's endpoint, but no address of the node itself.
        place.sh("ip addr del 198.51.100.1/24 dev eth1; ip addr add 198.51.100.129/25 dev eth1");
        place.sh("ip route add 198.51.100.0/25 dev eth1");
        let api = api();
        put_gateway(&api);
        let mut gateway = api.get("vipgateways", "office").unwrap();
        gateway["spec"]["destinationCIDR"] = json!("198.51.100.0/25");
        api.put("vipgateways", gateway);
        api.delete("viproutes", "vpn-office");
        let agent = place.agent(api.serve(CancellationToken::new()).await);
        let is_direct = |to: &str| place.sh(&format!("ip route get {to} || true")).contains("dev eth1");
        eventually("the destination is closed", || !is_direct("198.51.100.10")).await;
        assert!(is_direct("198.51.100.9"), "the tunnel's own packets");
        assert_eq!(tunnel.given(), [false, false]);
        agent.stop().await;
    });
}
