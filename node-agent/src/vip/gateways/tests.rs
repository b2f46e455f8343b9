//! Converts objects into gateways, and checks the annotation that reports them.

use litek8s_plan::GatewayStanding;
use serde_json::json;

use super::*;

fn gateway(destination: &str) -> VipGateway {
    serde_json::from_value(json!({
        "apiVersion": "netwrangler.dev/v1", "kind": "VipGateway", "metadata": {"name": "g"},
        "spec": {"destinationCIDR": destination, "routeTable": 200, "routingPriority": 100,
            "podSelector": {"matchLabels": {"app": "edge"}}},
    }))
    .unwrap()
}

fn route(name: &str, ip: &str, node: &str, destination: &str, table: u32) -> (String, VipRoute) {
    let route = serde_json::from_value(json!({
        "apiVersion": "netwrangler.dev/v1", "kind": "VipRoute", "metadata": {"name": name},
        "spec": {"gateway": "g", "pod": {"namespace": "edge", "name": name}, "podIP": ip, "node": node,
            "destinationCIDR": destination, "routeTable": table, "routingPriority": 100},
    }));
    (name.to_owned(), route.unwrap())
}

#[test]
fn a_gateway_has_the_pods_of_its_present_destination_and_table() {
    let routes = BTreeMap::from([
        route("a", "10.42.1.5", "n1", "172.30.0.0/16", 200),
        route("a-anew", "10.42.1.5", "n1", "172.30.0.0/16", 200),
        route("b", "10.42.2.5", "n2", "172.30.0.0/16", 200),
        route("old-table", "10.42.2.6", "n2", "172.30.0.0/16", 199),
        route("old-place", "10.42.2.7", "n2", "172.31.0.0/16", 200),
    ]);
    let (read, unreadable) = read([gateway("172.30.0.0/16"), gateway("nonsense")].iter(), &routes, "n1");
    let pods: Vec<(String, bool)> =
        read[0].pods.iter().map(|pod| (pod.address.to_string(), pod.local)).collect();
    assert_eq!(pods, [("10.42.1.5".to_owned(), true), ("10.42.2.5".to_owned(), false)]);
    assert_eq!(unreadable["g"], "destinationCIDR nonsense is not a valid network");
}

#[test]
fn the_older_of_two_gateways_with_one_destination_and_table_stays_in_force() {
    for (table, expected) in [(200, &["z"][..]), (201, &["a", "z"])] {
        let mut both = [("a", 2026), ("z", 2025)].map(|(name, year)| {
            let metadata = json!({"name": name, "creationTimestamp": format!("{year}-01-01T00:00:00Z")});
            VipGateway { metadata: serde_json::from_value(metadata).unwrap(), ..gateway("172.30.0.0/16") }
        });
        both[0].spec.route_table = table;
        let (gateways, refused) = read(both.iter(), &BTreeMap::new(), "n1");
        let plan = litek8s_plan::compile(&Facts { gateways, ..Facts::default() });
        let applied = plan.gateways.iter().filter(|(_, standing)| standing.refused.is_none());
        assert_eq!(Vec::from_iter(applied.map(|(name, _)| name.as_str())), expected);
        assert_eq!(refused.get("a").is_some_and(|why| why.contains("older VipGateway z")), table == 200);
    }
}

#[test]
fn what_is_said_is_what_a_reader_understands() {
    let routes = BTreeMap::from([route("a", "10.42.1.5", "n1", "172.30.0.0/16", 200)]);
    let (read, _) = read([gateway("172.30.0.0/16")].iter(), &routes, "n1");
    let facts = litek8s_plan::Facts { gateways: read.clone(), ..litek8s_plan::Facts::default() };
    let reports = said(
        &read,
        &litek8s_plan::compile(&facts),
        &BTreeMap::from([("bad".into(), "why".into())]),
        &Reports::new(),
    );
    let told: BTreeMap<String, GatewayOnNode> = serde_json::from_value(serde_json::json!(reports)).unwrap();
    assert_eq!(told["g"].applied.as_deref(), Some("172.30.0.0/16"));
    assert_eq!(told["g"].unusable, ["pod edge/a (10.42.1.5): no route to it is known"]);
    assert_eq!((told["bad"].refused.as_deref(), &told["bad"].applied), (Some("why"), &None));
}

#[test]
fn only_pods_that_are_used_are_asked_for_and_a_vip_that_leaves_asks_nothing_new() {
    let routes = BTreeMap::from([
        route("a", "10.42.1.5", "n1", "172.30.0.0/16", 200),
        route("b", "10.42.2.5", "n2", "172.30.0.0/16", 200),
    ]);
    let facts = |node| Facts {
        mask: 0x7f,
        gateways: read([gateway("172.30.0.0/16")].iter(), &routes, node).0,
        ..Facts::default()
    };
    let asked = |node| question(&facts(node), &Observed::default()).pods;
    assert_eq!(asked("n1"), [IpAddr::from([10, 42, 1, 5])].into());
    assert_eq!(asked("n3").len(), 2);

    let vip: litek8s_plan::Vip = serde_json::from_value(json!({
        "name": "default/web", "index": 1, "interface": "eth1", "virtual_cidr": "203.0.113.10/24", "gateway": null,
        "source_cidrs": [], "mark": 1, "table": 20001, "priority": 20001, "endpoints": [],
    }))
    .unwrap();
    let rule = litek8s_plan::Rule {
        family: litek8s_plan::Family::V4,
        priority: 20001,
        mark: 1,
        mask: 0x7f,
        from: None,
        to: None,
        table: 20001,
    };
    let observed = Observed { rules: [rule].into(), ..Observed::default() };
    let before = Facts { vips: vec![vip], ..facts("n1") };
    assert_eq!(question(&before, &observed), question(&facts("n1"), &observed));
}

#[test]
fn of_many_gateways_each_is_named_and_the_text_is_not_too_long() {
    let why = "x".repeat(1000);
    let gateways: Vec<Gateway> = (0..1000)
        .map(|number: u32| Gateway {
            name: format!("g{number}"),
            destination: "172.30.0.0/16".parse().unwrap(),
            table: 1000 + number,
            priority: 100,
            pods: Vec::new(),
        })
        .collect();
    let standing = GatewayStanding { unusable: vec![why.clone(); 9], ..GatewayStanding::default() };
    let standings = gateways.iter().map(|gateway| (gateway.name.clone(), standing.clone())).collect();
    let plan = Plan { gateways: standings, ..Plan::default() };
    let unreadable = (0..100).map(|number| (format!("bad{number}"), why.clone())).collect();
    let text = serde_json::to_string(&said(&gateways, &plan, &unreadable, &Reports::new())).unwrap();
    assert!(text.len() < 200 << 10, "{} bytes", text.len());
    let told: BTreeMap<String, GatewayOnNode> = serde_json::from_str(&text).unwrap();
    assert!(gateways.iter().all(|gateway| told[&gateway.name].applied.is_some()));
    assert_eq!(told["g0"].unusable.len(), MOST_NAMED);
    assert!(unreadable.keys().all(|name| told[name].refused.is_some()));
}

#[test]
fn of_many_pods_a_log_names_those_with_another_way() {
    let way = |number: u32| {
        (IpAddr::from((0x0a2a_0000 + number).to_be_bytes()), Err(NoNextHop::NoRoute("no way".to_owned())))
    };
    let before: Ways = (0..5000).map(way).collect();
    assert_eq!(news(&before, &before), None);
    let mut now = before.clone();
    now.insert(IpAddr::from([10, 42, 0, 7]), Err(NoNextHop::NoRoute("another".to_owned())));
    assert_eq!(news(&before, &now).as_deref(), Some(r#"{10.42.0.7: Err("another")}"#));
    let all = news(&Ways::new(), &before).unwrap();
    assert!(all.len() < 300 && all.ends_with(" and 4996 more"), "{all}");
}

#[test]
fn a_hop_on_the_lan_ends_only_when_its_node_is_absent() {
    let pod = IpAddr::from([10, 42, 1, 5]);
    for (interface, state, is_used) in [
        (DEVICE, PeerState::Unreachable, false),
        ("eth0", PeerState::Unreachable, true),
        ("eth0", PeerState::Absent, false),
    ] {
        let mut hops =
            Ways::from([(pod, Ok(NextHop { gateway: pod, interface: interface.into(), source: pod }))]);
        let peer = litek8s_protocol::reachability::Peer::new(state, std::time::Instant::now(), true);
        let view = [("n2".to_owned(), peer)].into_iter().collect();
        avoid_unreachable(&mut hops, &[(pod, "n2".to_owned())].into(), &view);
        assert_eq!(hops[&pod].is_ok(), is_used, "{interface} {state:?}");
    }
}
