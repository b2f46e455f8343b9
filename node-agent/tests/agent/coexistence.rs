//! Packets of VIPs beside reverse path filters, Tailscale's rules, IPVS's addresses and a stateful router.
//!
//! ```text
//! pod 10.42.0.5 ── node ─┬─ eth0 192.0.2.1 ── lan ─┬─ outside, with the client 198.51.100.1
//!                        └─ eth1 the VIP ──── far ─┘
//! ```

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use litek8s_kernel::{Links, Netns};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::api::{eventually, settled};
use crate::node::{Place, api, condition, is_ready, vip};

const TAILSCALE: &str = "
    ip rule add priority 5210 fwmark 0x80000/0xff0000 lookup main; ip rule add priority 5270 lookup 52
    for network in 100.64.0.2 198.51.100.0/24; do ip route add $network dev tailscale0 table 52; done
    nft 'table ip mangle { chain p { type filter hook prerouting priority mangle
        ct state established,related meta mark set ct mark & 0xff0000; }; }'";

fn succeeds(namespace: &Netns, script: &str) -> bool {
    namespace.command("sh").unwrap().args(["-ec", script]).output().unwrap().status.success()
}

/// A host at the other end of the node's new `link`, whose default route leads to the node.
async fn host(place: &Place, link: &str, address: &str, router: &str) -> Netns {
    let host = Netns::unnamed().unwrap();
    Links::open(&Netns::current().unwrap()).unwrap().add_veth(link, "eth0", &host).await.unwrap();
    place.sh(&format!("ip link set {link} up; sysctl -qw net.ipv4.ip_forward=1"));
    let script = format!(
        "ip link set eth0 up; ip addr add {address} dev eth0; ip route add default via {router} dev eth0 onlink"
    );
    assert!(succeeds(&host, &script));
    host
}

/// The endpoint of `vip`. As with Calico, the node has no address on its link.
async fn pod(place: &Place, vip: &str) -> Netns {
    place.second_way().await;
    let pod = host(place, "pod0", "10.42.0.5", "192.0.2.1").await;
    place.sh(&format!(
        "ip route add 10.42.0.5 dev pod0; nft insert rule ip proxy p ip daddr {vip} dnat to 10.42.0.5"
    ));
    pod
}

#[test]
fn a_vip_and_its_egress_pass_every_reverse_path_filter_also_beside_tailscale() {
    Place::run(|place| async move {
        let (api, pod) = (api(), pod(&place, "203.0.113.10").await);
        let mut web = vip("web-1", "n1", "203.0.113.10", 1);
        web["status"] = json!({"endpoints": [{"address": "10.42.0.5"}]});
        api.put("vipaddresses", web);
        let agent = place.agent(api.serve(CancellationToken::new()).await);
        place.sh("nft 'add chain ip proxy o { type nat hook output priority -100; ip daddr 203.0.113.11 dnat to 10.42.0.5; }'");
        let node = Netns::current().unwrap();
        let works = || {
            ["203.0.113.254", "198.51.100.1"].iter().all(|client| {
                succeeds(&place.outside, &format!("ping -c1 -W0.3 -I {client} 203.0.113.10"))
                    && succeeds(&pod, &format!("ping -c1 -W0.3 {client}"))
            })
        };
        let own_setting = || place.sh("sysctl -n net.ipv4.conf.eth1.src_valid_mark");
        place.sh("echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter");
        for (filter, uses_mark, ours) in [(1, 0, "1\n"), (2, 0, "0\n"), (2, 1, "0\n"), (1, 1, "0\n")] {
            let line = format!(
                "sysctl net.ipv4.conf.all.src_valid_mark={uses_mark} net.ipv4.conf.all.rp_filter={filter}"
            );
            place.sh(&line);
            eventually(&line, || own_setting() == ours && works()).await;
            eventually("the node reaches another's VIP", || succeeds(&node, "ping -c1 -W0.3 203.0.113.11"))
                .await;
            eventually("the VIP is ready", || is_ready(&api, "web-1")).await;
            assert_ne!(condition(&api, "web-1", "Degraded").unwrap_or_default().0, "True");
        }

        let laptop = host(&place, "tailscale0", "100.64.0.2", "192.0.2.1").await;
        place.sh(TAILSCALE);
        for damage in
            ["true", "ip route flush table all proto 116", "nft delete table inet netwrangler-coexistence"]
        {
            place.sh(damage);
            eventually(damage, || works() && succeeds(&laptop, "ping -c1 -W0.3 203.0.113.10")).await;
        }
        assert!(place.outside("nft list counter ip w astray").contains("packets 0 "));
        let passes = || usize::try_from(place.counter("litek8s_agent_passes_total")).unwrap();
        settled("the agent's own changes cause passes", passes).await;

        place.sh("sysctl net.ipv4.conf.all.src_valid_mark=0 net.ipv4.conf.eth0.src_valid_mark=1; ip rule del priority 5210");
        eventually("the rule has its priority back", || {
            place.state().contains("20001:") && own_setting() == "1\n"
        })
        .await;
        agent.stop().await;
        place.cleanup().await;
        let state = place.state();
        assert!(
            state.contains("lookup 52") && !state.contains("proto 11") && !state.contains("netwrangler"),
            "{state}"
        );
        assert_eq!(
            place.sh("cd /proc/sys/net/ipv4/conf; cat all/rp_filter eth[01]/src_valid_mark"),
            "1\n1\n0\n"
        );
    });
}

#[test]
fn beside_ipvs_a_node_answers_arp_only_for_its_own_vips() {
    Place::run(|place| async move {
        let api = api();
        place.second_way().await;
        place.sh(
            "ip link add kube-ipvs0 type bridge; for n in 10 11 99; do ip addr add 203.0.113.$n dev kube-ipvs0; done
             nft 'table ip ipvs { chain i { type filter hook input priority 99; meta mark != 0 drop; }; }'",
        );
        let agent = place.agent(api.serve(CancellationToken::new()).await);
        let answers = |host: u8| {
            let ask = format!("ip neigh flush dev far; ping -c1 -W0.3 203.0.113.{host} >/dev/null");
            place.outside(&format!("{ask}; ip neigh show 203.0.113.{host} dev far")).contains("lladdr")
        };
        eventually("its own VIP, and what is none", || [10, 11, 99].map(answers) == [true, false, true])
            .await;
        eventually("IPVS gets no mark", || succeeds(&place.outside, "ping -c1 -W0.3 203.0.113.10")).await;
        api.put("vipaddresses", vip("web-2", "n1", "203.0.113.11", 2));
        api.delete("vipaddresses", "default/web-1");
        eventually("the VIPs have moved", || [10, 11].map(answers) == [false, true]).await;
        place.sh("nft delete table arp netwrangler-coexistence");
        eventually("the filter is back", || !answers(10)).await;
        agent.stop().await;
    });
}

#[test]
fn a_routed_vip_serves_its_lan_behind_a_stateful_router_with_and_without_redirects() {
    Place::run(|place| async move {
        let (api, pod, client) = (api(), pod(&place, "198.19.0.10").await, Netns::unnamed().unwrap());
        Links::open(&place.outside).unwrap().add_veth("pc", "eth0", &client).await.unwrap();
        place.sh("ip addr add 203.0.113.1/24 dev eth1");
        place.outside(
            "set -e; ip addr flush dev far; ip link add br0 address 02:00:00:00:00:fe up type bridge
             ip link set far master br0; ip link set pc up master br0; ip addr add 203.0.113.254/24 dev br0
             ip route add 198.19.0.10 via 203.0.113.1; sysctl -e net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=0
             nft 'table ip f { chain f { type filter hook forward priority 0; ct state invalid drop; }; }'",
        );
        let wire = "ip link set eth0 up; ip addr add 203.0.113.77/24 dev eth0; ip route add default via 203.0.113.254";
        assert!(succeeds(&client, wire));
        let mut web = vip("web-1", "n1", "198.19.0.10", 1);
        web["spec"]["virtualCIDR"] = json!("198.19.0.10/32");
        api.put("vipaddresses", web);
        let agent = place.agent(api.serve(CancellationToken::new()).await);
        eventually("the router is known", || place.state().contains("saddr 02:00:00:00:00:fe")).await;
        eventually("the VIP is ready", || is_ready(&api, "web-1")).await;

        let (listener, timeout) =
            (pod.run(|| TcpListener::bind("10.42.0.5:7")).unwrap().unwrap(), Duration::from_secs(20));
        let connect = || {
            let near = client.run(|| TcpStream::connect_timeout(&([198, 19, 0, 10], 7).into(), timeout));
            let near = near.unwrap().unwrap();
            assert!(succeeds(
                &pod,
                "for _ in $(seq 200); do ss -Hlt | grep -q 'LISTEN *1 ' && exit; sleep 0.1; done; false"
            ));
            [near, listener.accept().unwrap().0]
        };
        let talk = |[near, far]: &[TcpStream; 2]| {
            for (mut from, mut to) in [(near, far), (far, near)].repeat(20) {
                to.set_read_timeout(Some(timeout)).unwrap();
                from.write_all(&[0; 8000]).and_then(|()| to.read_exact(&mut [0; 8000])).unwrap();
            }
        };
        assert!(succeeds(&client, "echo 0 | tee /proc/sys/net/ipv4/conf/*/accept_redirects"));
        let open = connect();
        talk(&open);
        // What a redirect does.
        assert!(succeeds(&client, "ip route add 198.19.0.10 via 203.0.113.1"));
        talk(&open);
        talk(&connect());
        agent.stop().await;
    });
}
