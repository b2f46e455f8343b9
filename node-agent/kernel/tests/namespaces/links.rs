//! Tests of namespaces and links.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::time::{Duration, Instant};

use litek8s_kernel::{Echo, KernelError, Links, Monitor, Netns, Notice, PodEnd, link_mentions, pod_link};

use crate::scratch::Scratch;

#[tokio::test]
async fn a_packet_passes_a_veth_pair_and_a_bridge_between_namespaces() {
    let (left, right, lan) = (Scratch::new(), Scratch::new(), Scratch::new());
    let lan_links = Links::open(&lan.netns).unwrap();
    lan_links.add_bridge("br-lan").await.unwrap();
    for (side, address) in [(&left, "192.0.2.1/24"), (&right, "192.0.2.2/24")] {
        let port = format!("p-{}", address.split(['.', '/']).nth(3).unwrap());
        lan_links.add_veth(&port, "eth0", &side.netns).await.unwrap();
        lan_links.attach(&port, "br-lan").await.unwrap();
        let links = Links::open(&side.netns).unwrap();
        links.set_up("lo").await.unwrap();
        links.set_up("eth0").await.unwrap();
        links.add_address("eth0", address.parse().unwrap()).await.unwrap();
        links
            .add_route("0.0.0.0/0".parse().unwrap(), Some("192.0.2.254".parse().unwrap()), "eth0")
            .await
            .unwrap();
        assert_eq!(links.addresses("eth0").await.unwrap(), [address.parse().unwrap()]);
    }
    left.sh("ping -c1 -W20 192.0.2.2");
    assert!(left.sh("ip route show default").contains("via 192.0.2.254 dev eth0"));

    let links = Links::open(&left.netns).unwrap();
    let eth0 = links.get("eth0").await.unwrap();
    assert!(eth0.up && eth0.mac.is_some());
    links.set_down("eth0").await.unwrap();
    assert!(!links.get("eth0").await.unwrap().up);
    links.delete("eth0").await.unwrap();
    assert!(matches!(links.get("eth0").await, Err(KernelError::NoLink(_))));
}

#[tokio::test]
async fn a_pod_reaches_its_gateway_through_its_port() {
    let (node, pod) = (Scratch::new(), Scratch::new());
    node.sh("ip link add br0 up mtu 1400 type bridge && ip addr add 192.0.2.1/24 dev br0");
    let (links, inside) = (Links::open(&node.netns).unwrap(), Links::open(&pod.netns).unwrap());
    let end = PodEnd { namespace: &pod.netns, name: "eth0", mac: Some([2, 0, 0, 0, 0, 7]) };
    links.add_pod_link("port", &links.get("br0").await.unwrap(), true, end).await.unwrap();
    let (port, eth0) = (links.get("port").await.unwrap(), inside.get("eth0").await.unwrap());
    assert_eq!((port.up, port.mtu, eth0.up, eth0.mtu, eth0.mac), (false, 1400, false, 1400, end.mac));

    links.set_pod_port_up(&port).await.unwrap();
    let addresses = [("192.0.2.7/24".parse().unwrap(), "192.0.2.1".parse().unwrap())];
    inside.set_pod_end_up(&eth0, &addresses).await.unwrap();
    pod.sh("ping -c1 -W20 192.0.2.1 && ping -c1 -W20 127.0.0.1");
    assert!(pod.sh("ip route get 192.0.2.8").contains("via 192.0.2.1 dev eth0"));
    assert!(node.sh("ip -details link show port").contains("hairpin on"));
}

#[test]
fn the_clusters_links_are_found_however_a_rule_names_them() {
    let node = Scratch::new();
    node.sh("ip link add litek8s0 type bridge");
    for (body, expected) in [
        ("chain c { iifname litek8s0 accept; }", &["litek8s0"][..]),
        ("chain c { oifname != \"litek8s-*\" drop; iifname \"litek8s*\" accept; }", &["litek8s", "litek8s-"]),
        ("chain c { iif litek8s0 accept; }", &["litek8s0"]),
        ("chain c { oif { lo, litek8s0 } accept; }", &["litek8s0"]),
        ("chain c { iifname vmap { eth0 : drop, litek8s0 : accept }; }", &["litek8s0"]),
        (
            "set s { type inet_service . ifname; elements = { 22 . litek8s0 }; }; chain c { tcp dport . iifname @s drop; }",
            &["litek8s0"],
        ),
        ("chain c { iif lo meta mark 2 log prefix litek8s0 accept comment \"litek8s0\"; }", &[]),
    ] {
        node.sh(&format!(
            "nft 'flush ruleset; table inet own {{ chain o {{ iifname litek8s-wg accept; }}; }}; table inet host {{ {body}; }}'"
        ));
        let found = link_mentions(&node.netns, |table| table == "own", "litek8s0").unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(|one| one.link.as_str())), expected, "{body}");
        assert!(found.iter().all(|one| one.table == "table inet host" && one.chain == "c"), "{found:?}");
    }
}

#[tokio::test]
async fn a_monitor_reports_every_link_but_those_of_pods() {
    let (node, pod) = (Scratch::new(), Scratch::new());
    let links = Links::open(&node.netns).unwrap();
    let names = [pod_link(0), pod_link(97), "litek8s-dns".into(), "litek8s0".into(), "eth0".into()];
    for (number, name) in names.iter().enumerate() {
        let mut monitor = Monitor::open(&node.netns).unwrap();
        links.add_veth(name, "eth0", &pod.netns).await.unwrap();
        links.delete(name).await.unwrap();
        node.sh(&format!("ip rule add priority {} table 7", number + 1));
        let first = tokio::time::timeout(Duration::from_secs(20), monitor.next()).await.unwrap();
        assert_eq!(first, Some(if number < 2 { Notice::Rule } else { Notice::Link }), "{name}");
    }
}

#[tokio::test]
async fn a_routed_pod_comes_and_goes_without_a_foreign_change() {
    let (node, pod) = (Scratch::new(), Scratch::new());
    node.sh("ip link set lo up && ip addr add 192.0.2.1/32 dev lo");
    let (links, name) = (Links::open(&node.netns).unwrap(), pod_link(7));
    links.add_veth(&name, "eth0", &pod.netns).await.unwrap();
    node.netns.write_sysctl(&format!("net/ipv6/conf/{name}/disable_ipv6"), "1").unwrap();
    let (link, mut monitor) = (links.get(&name).await.unwrap(), Monitor::without_vips(&node.netns).unwrap());

    let addresses = [("192.0.2.7/24".parse().unwrap(), "192.0.2.1".parse().unwrap())];
    links.route_to_pod(&link, &addresses).await.unwrap();
    links.delete_pod_routes(&link, &[addresses[0].0.addr()]).await.unwrap();
    node.sh(&format!("ip route add 192.0.2.8 dev {name} proto static src 192.0.2.1"));
    for expected in [Notice::PodRoute, Notice::PodRoute, Notice::ForeignRoute] {
        let notice = tokio::time::timeout(Duration::from_secs(20), monitor.next()).await.unwrap();
        assert_eq!(notice, Some(expected));
    }
}

#[tokio::test]
async fn answers_are_there_however_late_the_runtime_is() {
    let (near, far) = (Scratch::new(), Scratch::new());
    Links::open(&near.netns).unwrap().add_veth("eth0", "eth0", &far.netns).await.unwrap();
    for (side, address) in [(&near, "192.0.2.1/24"), (&far, "192.0.2.2/24")] {
        let links = Links::open(&side.netns).unwrap();
        links.set_up("eth0").await.unwrap();
        links.add_address("eth0", address.parse().unwrap()).await.unwrap();
    }
    let (from, to) = ("192.0.2.1".parse().unwrap(), "192.0.2.2".parse().unwrap());
    let echo = Echo::open(&near.netns, "eth0", from).unwrap();
    for size in [0, 1500] {
        echo.ask(to, size, usize::try_from(size).unwrap()).unwrap();
    }
    // There is no `await` here, so the tokio runtime never processes the socket.
    let (mut answers, end) = (Vec::new(), Instant::now() + Duration::from_secs(10));
    while answers.len() < 2 && Instant::now() < end {
        answers.extend(echo.waiting());
    }
    assert_eq!(answers, [(to, 0), (to, 1500)]);

    for number in [0x1234_5678_9abc, u64::MAX] {
        echo.ask(to, number, 0).unwrap();
        assert_eq!(echo.answered().await.unwrap(), (to, number));
    }
}

#[tokio::test]
async fn a_named_namespace_is_one_that_ip_netns_knows() {
    let scratch = Scratch::new();
    let name = scratch.netns.name().to_owned();
    assert!(Netns::list().unwrap().contains(&name));
    let listed = std::process::Command::new("ip").args(["netns", "list"]).output().unwrap();
    assert!(String::from_utf8_lossy(&listed.stdout).contains(&name));
    assert!(matches!(Netns::create(&name), Err(KernelError::Namespace { .. })));
    scratch.netns.write_sysctl("net/ipv4/ip_forward", "1").unwrap();
    assert_eq!(scratch.netns.read_sysctl("net/ipv4/ip_forward").unwrap(), "1");
    Netns::delete(&name).unwrap();
    Netns::delete(&name).unwrap();
    assert!(!Netns::list().unwrap().contains(&name));
}

#[test]
fn a_command_that_stays_where_the_caller_is_needs_no_privilege() {
    const NOBODY: u32 = 65534;
    let start = |netns: &Netns| netns.command("true").unwrap().uid(NOBODY).status();
    assert!(start(&Netns::current().unwrap()).unwrap().success());
    let elsewhere = Scratch::new();
    assert_eq!(start(&elsewhere.netns).unwrap_err().kind(), ErrorKind::PermissionDenied);
}

#[test]
fn a_name_cannot_leave_the_directory() {
    for name in ["", ".", "..", "a/b", "../x"] {
        assert!(Netns::create(name).is_err(), "{name:?}");
    }
}
