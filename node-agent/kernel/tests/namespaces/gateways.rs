//! Gateways in a real kernel: the written state reads back the same, pods come and go, and packets are routed through a
//! pod or rejected.
//!
//! ```text
//! pod 10.42.0.5 ─┐
//!                ├─ cni0 10.42.0.1 ── node ── eth0 192.0.2.1 ── lan 192.0.2.254   (default route)
//! gw  10.42.0.N ─┘      each gateway pod has an uplink of its own to 172.30.0.1, and masquerades
//! ```
//! The same in IPv6: fd42::N, fd00:192::N and 3fff:30::1.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use litek8s_kernel::{Kernel, Links, Notice, PolicyRoute, PolicyRouting, Routing, Vxlan};
use litek8s_plan::{Desired, Facts, Gateway, GatewayPod, Observed, Op, RouteKey, compile, diff, free_mark};

use crate::scratch::Scratch;

/// The addresses of a test network in one address family, and the matching parts of expected texts.
struct Numbers {
    /// The option of `ip` before `rule` and `route`.
    flag: &'static str,
    destination: &'static str,
    /// The address that answers behind the gateway.
    end: &'static str,
    /// The prefix of a pod's address, before its number, and the prefix length of the pod network.
    pods: &'static str,
    length: u8,
    lan: &'static str,
    /// The prefix length of a single address.
    whole: u8,
    forwarding: &'static str,
    refused: &'static str,
    /// How `ip` prints the metric of a route that was added without one.
    metric: &'static str,
}

const FOUR: Numbers = Numbers {
    flag: "-4",
    destination: "172.30.0.0/16",
    end: "172.30.0.1",
    pods: "10.42.0.",
    length: 24,
    lan: "192.0.2.",
    whole: 32,
    forwarding: "net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0",
    refused: "Destination Host Unreachable",
    metric: "",
};

const SIX: Numbers = Numbers {
    flag: "-6",
    destination: "3fff:30::/32",
    end: "3fff:30::1",
    pods: "fd42::",
    length: 64,
    lan: "fd00:192::",
    whole: 128,
    forwarding: "net.ipv6.conf.all.forwarding=1",
    refused: "Destination unreachable: No route",
    metric: " metric 1024",
};

impl Numbers {
    fn pod(&self, number: u8) -> String {
        format!("{}{number}", self.pods)
    }

    /// Without this option, an IPv6 address is unusable for a second.
    fn nodad(&self) -> &'static str {
        if self.whole == 128 { " nodad" } else { "" }
    }

    fn fallback(&self) -> String {
        let device = if self.whole == 128 { " dev lo" } else { "" };
        format!("unreachable {}{device} proto 110 metric 4294967295", self.destination)
    }
}

/// A node with a bridge for pods, a client pod, and a LAN with the default route.
struct Place {
    node: Scratch,
    client: Scratch,
    lan: Scratch,
    pods: Vec<Scratch>,
    kernel: Kernel,
    links: Links,
    numbers: Numbers,
}

impl Place {
    async fn new() -> Self {
        Self::of(FOUR).await
    }

    async fn of(numbers: Numbers) -> Self {
        let [node, client, lan] = [Scratch::new(), Scratch::new(), Scratch::new()];
        let links = Links::open(&node.netns).unwrap();
        links.set_up("lo").await.unwrap();
        links.add_bridge("cni0").await.unwrap();
        // Otherwise a bridge takes the lowest address of its ports, and forgets its neighbours when that changes.
        node.sh("ip link set cni0 address 02:00:00:00:42:01");
        links.set_up("cni0").await.unwrap();
        let Numbers { pods, lan: net, length, whole, end, forwarding, .. } = numbers;
        links.add_address("cni0", format!("{pods}1/{length}").parse().unwrap()).await.unwrap();
        links.add_veth("eth0", "eth0", &lan.netns).await.unwrap();
        links.set_up("eth0").await.unwrap();
        links.add_address("eth0", format!("{net}1/{length}").parse().unwrap()).await.unwrap();
        let nodad = numbers.nodad();
        lan.sh(&format!("ip addr add {net}254/{length} dev eth0{nodad}; ip link set eth0 up; ip link set lo up; ip addr add {end}/{whole} dev lo{nodad}"));
        node.sh(&format!("ip route add default via {net}254; sysctl -qw {forwarding}"));
        lan.sh(&format!("ip route add {pods}0/{length} via {net}1"));
        let kernel = Kernel::open(node.reopen()).unwrap();
        let place = Self { node, client, lan, pods: Vec::new(), kernel, links, numbers };
        place.plug(&place.client, "client", 5).await;
        place
    }

    async fn plug(&self, pod: &Scratch, port: &str, number: u8) {
        self.links.add_veth(port, "eth0", &pod.netns).await.unwrap();
        self.links.attach(port, "cni0").await.unwrap();
        let (numbers, nodad) = (&self.numbers, self.numbers.nodad());
        let (address, router) = (numbers.pod(number), numbers.pod(1));
        pod.sh(&format!("ip addr add {address}/{} dev eth0{nodad}; ip link set eth0 up; ip link set lo up; ip route add default via {router}", numbers.length));
    }

    /// Adds a gateway pod. It has the address behind the gateway on its own loopback interface.
    async fn add_pod(&mut self, number: u8) {
        let pod = Scratch::new();
        self.plug(&pod, &format!("gw{number}"), number).await;
        let Numbers { end, whole, .. } = self.numbers;
        let nodad = self.numbers.nodad();
        pod.sh(&format!(
            "ip addr add {end}/{whole} dev lo{nodad}; sysctl -qw net.ipv4.conf.all.accept_redirects=0"
        ));
        // An interface that just came up does not resolve neighbours yet, and two plans have to find the same ones.
        let near = BTreeMap::from([(self.numbers.pod(number).parse::<IpAddr>().unwrap(), "cni0".to_owned())]);
        let resolved = async {
            while self.kernel.hardware_addresses(&near).await.unwrap().is_empty() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), resolved).await.expect("the pod answers its node");
        self.pods.push(pod);
    }

    async fn plan(&self, pods: &[u8], wanted: bool) -> (Desired, Observed) {
        let observed = self.kernel.observe().await.unwrap();
        let pods = pods.iter().map(|number| GatewayPod {
            name: format!("edge/gw{number}"),
            address: self.numbers.pod(*number).parse().unwrap(),
            local: true,
        });
        let gateway = Gateway {
            name: "g".into(),
            destination: self.numbers.destination.parse().unwrap(),
            table: 200,
            priority: 100,
            pods: pods.collect(),
        };
        let addresses: BTreeSet<IpAddr> = gateway.pods.iter().map(|pod| pod.address).collect();
        let tables = observed.rules.iter().map(|rule| rule.table).filter(|table| *table != 254).collect();
        let mark = free_mark(0x7f, &BTreeSet::new());
        let near = addresses.iter().map(|pod| (*pod, "cni0".to_owned())).collect();
        let facts = Facts {
            hardware: self.kernel.hardware_addresses(&near).await.unwrap(),
            mask: 0x7f,
            cluster_networks: ["10.42.0.0/16", "fd42::/56"].map(|network| network.parse().unwrap()).into(),
            hops: self.kernel.resolve(&addresses, mark, &tables).await.unwrap(),
            gateways: if wanted { vec![gateway] } else { Vec::new() },
            interfaces: observed.interfaces.clone(),
            ..Facts::default()
        };
        let plan = compile(&facts);
        if let Some(standing) = plan.gateways.get("g") {
            assert!(standing.refused.is_none() && standing.unusable.is_empty(), "{standing:?}");
        }
        (plan.desired, observed)
    }

    async fn settle(&self, pods: &[u8], wanted: bool) -> Vec<Op> {
        let (desired, observed) = self.plan(pods, wanted).await;
        let ops = diff(&desired, &observed);
        let applied = self.kernel.apply(&ops).await;
        assert!(applied.failed.is_none() && applied.warnings.is_empty(), "{applied:?}");
        let (desired, observed) = self.plan(pods, wanted).await;
        assert_eq!(observed.nft, desired.nft);
        assert_eq!(diff(&desired, &observed), [], "a settled node is not written to");
        ops
    }

    fn routes(&self) -> String {
        // `ip -6` fails for a table that never had a route.
        self.node.sh(&format!("ip {} route show table 200 2>/dev/null || true", self.numbers.flag))
    }

    /// Pings the destination from a pod, and returns the error that `ping` reports.
    fn ping(&self, from: &Scratch) -> Result<(), String> {
        let mut ping = from.netns.command("ping").unwrap();
        let output = ping.args(["-n", "-c1", "-W20", self.numbers.end]).output().unwrap();
        match output.status.success() {
            true => Ok(()),
            false => Err(String::from_utf8(output.stdout).unwrap()),
        }
    }
}

#[tokio::test]
async fn pods_come_and_go_by_one_route_and_the_fallback_stays() {
    come_and_go(Place::of(FOUR).await).await;
}

#[tokio::test]
async fn pods_of_ipv6_come_and_go_by_one_route_and_the_fallback_stays() {
    come_and_go(Place::of(SIX).await).await;
}

async fn come_and_go(mut place: Place) {
    let Numbers { flag, destination, metric, .. } = place.numbers;
    let fallback = place.numbers.fallback();
    let [router, six, seven] = [1, 6, 7].map(|number| place.numbers.pod(number));
    place.add_pod(6).await;
    place.add_pod(7).await;
    place.settle(&[6, 7], true).await;
    let rules = || place.node.sh(&format!("ip {flag} rule show"));
    for line in [
        format!("100:\tfrom all to {destination} fwmark 0/0x7f lookup 200 proto 110"),
        format!("99:\tfrom {six} to {destination} fwmark 0/0x7f lookup main proto 110"),
    ] {
        assert!(rules().contains(&line), "{}", rules());
    }
    let words =
        |text: &str| text.replace(" pref medium", "").split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(
        words(&place.routes()),
        format!(
            "{destination} proto 110 src {router}{metric} nexthop via {six} dev cni0 weight 1 \
             nexthop via {seven} dev cni0 weight 1 {fallback}"
        )
    );
    let mut monitor = litek8s_kernel::Monitor::open(&place.node.netns).unwrap();
    place.settle(&[7], true).await;
    assert_eq!(
        words(&place.routes()),
        format!("{destination} via {seven} dev cni0 proto 110 src {router}{metric} {fallback}")
    );
    // Links and addresses may change by themselves for some time, so other notices are skipped.
    let seen = async { while monitor.next().await.unwrap() != Notice::Route {} };
    tokio::time::timeout(Duration::from_secs(20), seen).await.expect("a change of routes is told");
    place.settle(&[], true).await;
    assert_eq!(words(&place.routes()), fallback);
    place.settle(&[6], true).await;
    assert!(place.routes().contains(&format!("via {six}")));
    // When another program deleted the pod's route, the fallback remains, and our own deletion succeeds although the
    // route is gone.
    place.node.sh(&format!("ip {flag} route del {destination} table 200 proto 110 via {six}"));
    let (desired, mut observed) = place.plan(&[], true).await;
    observed.routes.extend(place.plan(&[6], true).await.0.routes);
    let applied = place.kernel.apply(&diff(&desired, &observed)).await;
    assert!(applied.failed.is_none(), "{applied:?}");
    assert_eq!(words(&place.routes()), fallback);
    place.settle(&[], false).await;
    assert_eq!(place.routes(), "");
    assert!(!rules().contains("110"));
}

#[tokio::test]
async fn packets_go_through_a_pod_or_nowhere_and_never_by_the_default_route() {
    through_a_pod_or_nowhere(Place::of(FOUR).await).await;
}

#[tokio::test]
async fn packets_of_ipv6_go_through_a_pod_or_nowhere_and_never_by_the_default_route() {
    through_a_pod_or_nowhere(Place::of(SIX).await).await;
}

async fn through_a_pod_or_nowhere(mut place: Place) {
    let Numbers { destination, refused: words, whole, .. } = place.numbers;
    let word = if whole == 128 { "ip6" } else { "ip" };
    assert_eq!(place.ping(&place.client), Ok(()), "the default route leads there before");
    place.lan.sh(&format!("nft 'table inet w {{ counter leaked {{ }}; chain c {{ type filter hook prerouting priority 0; {word} daddr {destination} counter name leaked; }}; }}'"));
    let leaked = |place: &Place| place.lan.sh("nft list counter inet w leaked").contains("packets 0");
    place.settle(&[], true).await;
    let refused = place.ping(&place.client).unwrap_err();
    assert!(refused.contains(words), "{refused}");
    place.add_pod(6).await;
    place.settle(&[6], true).await;
    assert_eq!(place.ping(&place.client), Ok(()));
    // The same applies to the node's own packets.
    assert_eq!(place.ping(&place.node), Ok(()));
    place.settle(&[], true).await;
    assert!(place.ping(&place.client).is_err());
    assert!(place.ping(&place.node).is_err());
    assert!(leaked(&place), "something left by the default route");
}

#[tokio::test]
async fn what_a_gateway_pod_sends_there_itself_is_not_sent_back_to_it() {
    let mut place = Place::new().await;
    place.add_pod(6).await;
    // The gateway pod forwards packets to its only router, which is the node, with its own address as the source.
    place.pods[0].sh("ip addr del 172.30.0.1/32 dev lo; sysctl -qw net.ipv4.ip_forward=1; nft 'table ip m { chain p { type nat hook postrouting priority srcnat; ip daddr 172.30.0.0/16 masquerade; }; }'");
    place.node.sh("nft 'table inet w { counter seen { }; chain c { type filter hook prerouting priority -400; iifname cni0 ip daddr 172.30.0.1 counter name seen; }; }'");
    place.settle(&[6], true).await;
    assert_eq!(place.ping(&place.client), Ok(()));
    let seen = place.node.sh("nft list counter inet w seen");
    assert!(seen.contains("packets 2 "), "once from the client, once from the pod: {seen}");
}

#[tokio::test]
async fn what_a_gateway_pod_hands_back_as_it_came_is_refused_at_once() {
    handed_back(Place::of(FOUR).await).await;
}

#[tokio::test]
async fn what_a_gateway_pod_of_ipv6_hands_back_as_it_came_is_refused_at_once() {
    handed_back(Place::of(SIX).await).await;
}

async fn handed_back(mut place: Place) {
    let Numbers { end, whole, .. } = place.numbers;
    let word = if whole == 128 { "ip6" } else { "ip" };
    place.add_pod(6).await;
    // The gateway pod does not have the destination's address, and its only route leads back to the node.
    place.pods[0].sh(&format!(
        "ip addr del {end}/{whole} dev lo; sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1"
    ));
    place.node.sh(&format!("nft 'table inet w {{ counter seen {{ }}; chain c {{ type filter hook prerouting priority -400; iifname cni0 {word} daddr {end} counter name seen; }}; }}'"));
    // An ICMP redirect would count towards the kernel's rate limit of ICMP errors for the client.
    place.node.sh("sysctl -qw net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.cni0.send_redirects=0");
    // An interface that just came up does not resolve neighbours yet.
    place.node.sh(&format!("ping -n -c1 -W5 {}", place.numbers.pod(6)));
    place.settle(&[6], true).await;
    let refused = place.ping(&place.client).unwrap_err();
    assert!(refused.contains("filtered") || refused.contains("prohibited"), "{refused}");
    let seen = place.node.sh("nft list counter inet w seen");
    assert!(seen.contains("packets 2 "), "once from the client, once from the pod: {seen}");
    // The client may be on another node. Packets that the gateway pod returns from there are rejected too, while the
    // pod's own packets are forwarded.
    assert!(place.node.sh("nft list table inet netwrangler").contains("ether saddr @gateway-hardware"));
}

#[tokio::test]
async fn a_client_beside_the_pod_is_not_told_to_go_there_directly() {
    let mut place = Place::new().await;
    place.add_pod(6).await;
    place.client.sh("sysctl -qw net.ipv4.conf.all.accept_redirects=1 net.ipv4.conf.eth0.accept_redirects=1 net.ipv4.conf.all.secure_redirects=0 net.ipv4.conf.eth0.secure_redirects=0");
    place.settle(&[6], true).await;
    // The kernel sends redirects at increasing intervals, so a single ping would not be enough.
    let told = || {
        place.client.sh("ping -n -c5 -i0.3 -W20 172.30.0.1 >/dev/null; ip route get 172.30.0.1; nstat -asz IcmpInRedirects")
    };
    let text = told();
    assert!(text.contains("via 10.42.0.1") && !text.contains("redirected"), "{text}");
    assert!(text.lines().any(|line| line.starts_with("IcmpInRedirects") && line.contains(" 0 ")), "{text}");
    // Without our chain, the redirects do arrive.
    place.node.sh("nft flush chain inet netwrangler filter-output");
    let text = told();
    assert!(!text.lines().any(|line| line.starts_with("IcmpInRedirects") && line.contains(" 0 ")), "{text}");
}

#[tokio::test]
async fn the_way_to_a_pod_is_the_kernels_own_without_defaults_and_our_tables() {
    let place = Place::new().await;
    place.node.sh(
        "ip route add 10.42.1.0/24 via 192.0.2.3; ip route add unreachable 10.42.2.0/24; ip route add 10.42.3.0/24 via 192.0.2.3 table 200; \
         ip rule add to 10.42.3.0/24 fwmark 0/0x7f lookup 200 priority 100; ip rule add to 10.42.4.0/24 lookup 201 priority 101; \
         ip route add 10.42.4.0/24 via 192.0.2.4 table 201",
    );
    let pods = ["10.42.0.9", "10.42.1.5", "10.42.2.5", "10.42.3.5", "10.42.4.5", "10.42.0.1", "198.18.0.1"];
    let addresses: BTreeSet<IpAddr> = pods.iter().map(|pod| pod.parse().unwrap()).collect();
    let tables = BTreeSet::from([200]);
    let found = place.kernel.resolve(&addresses, 1, &tables).await.unwrap();
    let text = |pod: &str| match &found[&pod.parse::<IpAddr>().unwrap()] {
        Ok(way) => format!("via {} dev {} src {}", way.gateway, way.interface, way.source),
        Err(why) => why.to_string(),
    };
    assert_eq!(text("10.42.0.9"), "via 10.42.0.9 dev cni0 src 10.42.0.1");
    assert_eq!(text("10.42.1.5"), "via 192.0.2.3 dev eth0 src 192.0.2.1");
    assert_eq!(text("10.42.2.5"), "No route to host (os error 113)");
    // With a mark, our rule does not match, so our table is not used. Tables of other programs count like the main
    // table.
    assert_eq!(text("10.42.3.5"), "only the default route leads to it");
    assert_eq!(text("10.42.4.5"), "via 192.0.2.4 dev eth0 src 192.0.2.1");
    assert_eq!(
        text("10.42.0.1"),
        "its address is the node's own address: a gateway pod cannot use hostNetwork"
    );
    assert_eq!(text("198.18.0.1"), "only the default route leads to it");
    let ours = place.kernel.resolve(&addresses, 0, &tables).await.unwrap();
    let why = ours[&"10.42.3.5".parse::<IpAddr>().unwrap()].clone().unwrap_err();
    assert_eq!(why.to_string(), "the route to it goes through litek8s's own route table 200");
}

#[tokio::test]
async fn the_way_to_a_pod_of_ipv6_is_the_kernels_own_without_defaults() {
    let place = Place::of(SIX).await;
    place.node.sh(
        "ip -6 route add fd42:0:0:1::/64 via fd00:192::3; ip -6 route add unreachable fd42:0:0:2::/64; \
         ip -6 route add fd42:0:0:3::/64 via fd00:192::3 table 200; \
         ip -6 rule add to fd42:0:0:3::/64 fwmark 0/0x7f lookup 200 priority 100",
    );
    let pods = ["fd42::9", "fd42:0:0:1::5", "fd42:0:0:2::5", "fd42:0:0:3::5", "fd42::1"];
    let addresses: BTreeSet<IpAddr> = pods.iter().map(|pod| pod.parse().unwrap()).collect();
    let found = place.kernel.resolve(&addresses, 1, &BTreeSet::from([200])).await.unwrap();
    let text = |pod: &str| match &found[&pod.parse::<IpAddr>().unwrap()] {
        Ok(way) => format!("via {} dev {} src {}", way.gateway, way.interface, way.source),
        Err(why) => why.to_string(),
    };
    assert_eq!(text("fd42::9"), "via fd42::9 dev cni0 src fd42::1");
    assert_eq!(text("fd42:0:0:1::5"), "via fd00:192::3 dev eth0 src fd00:192::1");
    assert_eq!(text("fd42:0:0:2::5"), "No route to host (os error 113)");
    assert_eq!(text("fd42:0:0:3::5"), "only the default route leads to it");
    assert_eq!(
        text("fd42::1"),
        "its address is the node's own address: a gateway pod cannot use hostNetwork"
    );
}

#[tokio::test]
async fn pods_behind_onlink_routes_are_next_hops() {
    for (numbers, routers) in [(FOUR, ["10.42.8.0", "10.42.9.0"]), (SIX, ["fd42:0:0:8::", "fd42:0:0:9::"])] {
        let place = Place::of(numbers).await;
        place.node.sh("ip link add overlay up type vxlan id 1 dstport 8472");
        for (number, router) in [8, 9].into_iter().zip(routers) {
            place
                .node
                .sh(&format!("ip route add {} via {router} dev overlay onlink", place.numbers.pod(number)));
        }
        for pods in [&[8][..], &[8, 9], &[9], &[]] {
            place.settle(pods, true).await;
            let routes = place.routes();
            assert_eq!(routes.matches("dev overlay").count(), pods.len(), "{routes}");
        }
    }
}

#[tokio::test]
async fn a_tunnel_stays_loose_and_routes_over_several_links_are_written_once() {
    let place = Place::new().await;
    let (kernel, mut routing) =
        (PolicyRouting::open(&place.node.netns, 114, "vx").unwrap(), Routing::default());
    routing.vxlan = Some(Vxlan::new(8474, 1500));
    for (flag, destination, router) in [("-4", "0.0.0.0/0", "254.0.0.0"), ("-6", "::/0", "fec0::")] {
        for links in [&["cni0"][..], &["cni0", "eth0"], &["eth0"]] {
            let route =
                PolicyRoute::OnLink(router.parse().unwrap(), links.iter().map(ToString::to_string).collect());
            routing.routes =
                [(RouteKey { table: 7, destination: destination.parse().unwrap(), metric: 1 }, route)].into();
            kernel.sync(&routing).await.unwrap();
            let show = || place.node.sh(&format!("ip {flag} route show table 7"));
            assert_eq!(show().matches("onlink").count(), links.len(), "{}", show());
            // The model does not know this attribute, so another write would remove it.
            let hops =
                Vec::from_iter(links.iter().map(|link| format!("nexthop via {router} dev {link} onlink")))
                    .join(" ");
            place
                .node
                .sh(&format!("ip {flag} route replace default table 7 metric 1 proto 114 advmss 999 {hops}"));
            place.node.sh("sysctl net.ipv4.conf.vx.rp_filter=1");
            kernel.sync(&routing).await.unwrap();
            assert!(show().contains("advmss 999"), "{}", show());
            assert_eq!(place.node.sh("sysctl -n net.ipv4.conf.vx.rp_filter"), "2\n");
        }
    }
}
