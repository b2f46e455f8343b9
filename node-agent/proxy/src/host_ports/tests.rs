//! Who gets a port that several want.

use std::time::Instant;

use k8s_openapi::api::core::v1::{Pod, Service};
use litek8s_crds::{Port, PortReports, names};
use serde_json::{Value, json};

use super::decide::{Decision, GRACE, MachinePorts, Owner, Socket, claims, decide};

fn service(name: &str, ports: &Value) -> Service {
    let condition = json!({"type": names::CONDITION_LOAD_BALANCER_PORTS, "status": "False", "reason": "NoNodes",
        "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let service = json!({"metadata": {"namespace": "shop", "name": name}, "status": {"conditions": [condition]},
        "spec": {"type": "LoadBalancer", "selector": {"app": name}, "ports": ports}});
    serde_json::from_value(service).unwrap()
}

fn machine(ports: &[&str]) -> MachinePorts {
    MachinePorts::new(ports.iter().map(|&port| Port::try_from(port.to_owned()).unwrap()), Instant::now())
}

fn sockets(ports: &[&str], owner: Owner) -> Vec<Socket> {
    ports
        .iter()
        .map(|&port| Socket {
            address: [0_u8; 4].into(),
            port: Port::try_from(port.to_owned()).unwrap(),
            owner,
        })
        .collect()
}

fn reported(decision: &Decision) -> Vec<String> {
    let reports = decision.reports().0.iter();
    reports.map(|(port, report)| format!("{port} {} {:?}", report.service, report.state)).collect()
}

fn translated(decision: &Decision) -> Vec<u16> {
    decision.ports.load_balancers.keys().map(|(_, number)| *number).collect()
}

#[test]
fn the_machine_comes_first_then_a_node_port_then_the_first_service() {
    let services = [
        service("a", &json!([{"port": 22}, {"port": 80, "nodePort": 30001}, {"port": 30002}])),
        service(
            "b",
            &json!([{"port": 80, "nodePort": 30002}, {"port": 22, "protocol": "UDP", "nodePort": 30003}]),
        ),
        Service { status: None, ..service("of-a-vip", &json!([{"port": 443}])) },
    ];
    let machine = machine(&["22/TCP", "30001/TCP"]);
    let decision = decide(&claims(services.iter(), Some(&[]), None), &[], &machine);
    let refused = "30001/TCP shop/a UsedByMachine";
    assert_eq!(
        reported(&decision),
        [
            "22/TCP shop/a UsedByMachine",
            "22/UDP shop/b Open",
            "80/TCP shop/a Open",
            refused,
            "30002/TCP shop/b Open"
        ]
    );
    assert_eq!(translated(&decision), [80, 22]);
    assert_eq!(decision.ports.refused_node_ports.iter().map(|port| port.1).collect::<Vec<_>>(), [30001]);
    let disabled = decide(&claims(services.iter(), None, None), &[], &machine);
    assert_eq!((reported(&disabled), translated(&disabled)), (vec![refused.to_owned()], vec![]));
}

#[test]
fn a_host_port_stays_with_its_pod_and_serves_the_pods_own_service() {
    let pod = json!({"metadata": {"namespace": "shop", "labels": {"app": "a"}}, "spec": {"containers": [{"name": "c",
        "ports": [{"name": "http", "containerPort": 8080, "hostPort": 80}, {"containerPort": 81, "hostPort": 81},
            {"containerPort": 82, "hostPort": 82, "hostIP": "127.0.0.1"}]}]}});
    let pod: Pod = serde_json::from_value(pod).unwrap();
    let services = [
        service("a", &json!([{"port": 80, "targetPort": "http"}])),
        service("b", &json!([{"port": 81}, {"port": 82}])),
    ];
    let decision = decide(&claims(services.iter(), Some(&[]), None), &[&pod], &machine(&[]));
    assert_eq!(reported(&decision), ["80/TCP shop/a Open", "81/TCP shop/b UsedByPod", "82/TCP shop/b Open"]);
    assert_eq!(translated(&decision), [82]);
}

#[test]
fn a_program_keeps_its_port_through_a_restart_and_no_longer() {
    let services = [service("a", &json!([{"port": 22}]))];
    let (claims, start) = (claims(services.iter(), Some(&[]), None), Instant::now());
    let mut machine = MachinePorts::new(claims.keys().copied(), start);
    machine.observe(&claims, &[], start + GRACE / 2);
    assert!(translated(&decide(&claims, &[], &machine)).is_empty());
    machine.observe(&claims, &[], start + GRACE);
    assert_eq!(translated(&decide(&claims, &[], &machine)), [22]);
    machine.observe(&claims, &sockets(&["22/TCP"], Owner::System), start + GRACE * 2);
    assert!(translated(&decide(&claims, &[], &machine)).is_empty());
}

#[test]
fn a_user_keeps_a_port_that_it_had_first_and_takes_none_from_a_service() {
    let services = [service("a", &json!([{"port": 8080}, {"port": 8443, "nodePort": 30001}]))];
    let (claims, now) = (claims(services.iter(), Some(&[]), None), Instant::now());
    let mut machine = machine(&[]);
    machine.observe(&claims, &sockets(&["8080/TCP"], Owner::User), now);
    let first = decide(&claims, &[], &machine);
    assert_eq!(reported(&first), ["8080/TCP shop/a UsedByMachine", "8443/TCP shop/a Open"]);

    let all = ["8080/TCP", "8443/TCP", "30001/TCP"];
    for mut machine in [machine, MachinePorts::resume(first.reports(), &claims, now)] {
        machine.observe(&claims, &sockets(&all, Owner::User), now + GRACE * 2);
        assert_eq!(decide(&claims, &[], &machine), first);
        machine.observe(&claims, &sockets(&all, Owner::System), now + GRACE * 2);
        let yielded = decide(&claims, &[], &machine);
        assert_eq!((translated(&yielded), yielded.ports.refused_node_ports.len()), (vec![], 1));
    }
}

#[test]
fn no_port_is_opened_that_the_report_has_no_room_for() {
    let ports: Value = (1..=PortReports::MAX + 2).map(|port| json!({"port": port})).collect();
    let services = [service("a", &ports)];
    let decision = decide(&claims(services.iter(), Some(&[]), None), &[], &machine(&[]));
    assert_eq!((translated(&decision).len(), decision.surplus), (PortReports::MAX, 2));
}

#[test]
fn a_program_on_one_address_has_the_port_only_there() {
    let services = [service("a", &json!([{"port": 53}]))];
    let (claims, now) = (claims(services.iter(), Some(&[]), None), Instant::now());
    for (address, state) in [("192.168.122.1", "Open"), ("192.0.2.1", "UsedByMachine")] {
        let mut machine = machine(&[]);
        machine.node_addresses = vec!["192.0.2.1".parse().unwrap()];
        let socket = Socket { address: address.parse().unwrap(), ..sockets(&["53/TCP"], Owner::System)[0] };
        machine.observe(&claims, &[socket], now);
        let decision = decide(&claims, &[], &machine);
        assert_eq!(
            (reported(&decision), translated(&decision)),
            (vec![format!("53/TCP shop/a {state}")], vec![53])
        );
        assert!(decision.ports.bound_addresses.values().flatten().eq([&socket.address]));
        machine.observe(&claims, &[], now + GRACE);
        assert!(decide(&claims, &[], &machine).ports.bound_addresses.is_empty());
    }
}

fn created(year: u16, mut service: Service) -> Service {
    service.metadata.creation_timestamp =
        serde_json::from_value(json!(format!("{year}-01-01T00:00:00Z"))).unwrap();
    service
}

fn decide_after(before: Option<&Decision>, services: &[&Service]) -> Decision {
    decide(&claims(services.iter().copied(), Some(&[]), before.map(Decision::reports)), &[], &machine(&[]))
}

#[test]
fn the_holder_keeps_its_ports_until_it_is_gone() {
    let ingress = created(2026, service("ingress", &json!([{"port": 80}, {"port": 32400}])));
    let older = created(2025, service("blog", &json!([{"port": 80, "nodePort": 32400}])));
    let alone = decide_after(None, &[&ingress]);
    let both = decide_after(Some(&alone), &[&older, &ingress]);
    assert_eq!(reported(&both), ["80/TCP shop/ingress Open", "32400/TCP shop/ingress Open"]);
    assert_eq!(both.ports.refused_node_ports.iter().map(|port| port.1).collect::<Vec<_>>(), [32400]);
    assert_eq!(decide_after(Some(&both), &[&older, &ingress]), both);
    let left = decide_after(Some(&both), &[&older]);
    assert_eq!(reported(&left), ["80/TCP shop/blog Open"]);
    assert!(left.ports.refused_node_ports.is_empty());
}

#[test]
fn a_new_node_follows_the_other_nodes_and_else_the_age() {
    let older = created(2025, service("z", &json!([{"port": 80}])));
    for (error, expected) in [(None, "a"), (Some("litek8s.dev/PortUnavailable"), "z")] {
        let mut newer = created(2026, service("a", &json!([{"port": 80}])));
        let entry = json!({"ipMode": "Proxy", "ports": [{"port": 80, "protocol": "TCP", "error": error}]});
        newer.status.as_mut().unwrap().load_balancer =
            serde_json::from_value(json!({"ingress": [entry]})).unwrap();
        assert_eq!(
            reported(&decide_after(None, &[&newer, &older])),
            [format!("80/TCP shop/{expected} Open")]
        );
    }
}

#[test]
fn a_service_does_not_displace_its_own_node_port() {
    let own = service("a", &json!([{"port": 32400, "nodePort": 32400}]));
    let decision = decide_after(Some(&decide_after(None, &[&own])), &[&own]);
    assert_eq!(reported(&decision), ["32400/TCP shop/a Open"]);
    assert!(decision.ports.refused_node_ports.is_empty());
}

#[test]
fn nodes_that_gave_a_port_to_different_services_come_to_agree() {
    let served = [(2025, "z"), (2026, "a")].map(|(year, name)| {
        let mut service = created(year, service(name, &json!([{"port": 80}])));
        let entry = json!({"ipMode": "Proxy", "ports": [{"port": 80, "protocol": "TCP"}]});
        service.status.as_mut().unwrap().load_balancer =
            serde_json::from_value(json!({"ingress": [entry]})).unwrap();
        service
    });
    for held in &served {
        let before = decide_after(None, &[held]);
        assert_eq!(reported(&decide_after(Some(&before), &[&served[1], &served[0]])), ["80/TCP shop/z Open"]);
    }
}

#[test]
fn services_that_select_different_nodes_share_a_port() {
    let services = [("a", "192.0.2.1"), ("b", "192.0.2.2"), ("c", "192.168.1.52")].map(|(name, address)| {
        let mut service = service(name, &json!([{"port": 80}]));
        service.spec.as_mut().unwrap().load_balancer_ip = Some(address.to_owned());
        service
    });
    let on =
        |host| decide(&claims(services.iter(), Some(&[[192, 0, 2, host].into()]), None), &[], &machine(&[]));
    assert_eq!(reported(&on(2)), ["80/TCP shop/b Open"]);
    assert!(reported(&on(3)).is_empty());
    let offline = decide(&claims(services.iter(), Some(&[]), Some(on(2).reports())), &[], &machine(&[]));
    assert_eq!(offline, on(2));
}
