//! Which nodes are left out of the VipNetwork 192.168.1.0/24, for what they report.

use std::sync::Arc;

use RouterState::{Answers, Lost, NotProbed, Probing, Silent};
use serde_json::{from_value, json};

use super::Exclusion::{OffLink, OtherNetwork, Unconfirmed};
use super::*;

const HOME_ROUTER: [u8; 6] = [2; 6];
const CLOUD_ROUTER: [u8; 6] = [4; 6];

/// A node that is named after its one address.
fn node(address: &str, router: RouterState) -> LeaseFact {
    let (own, gateway): (IpNet, IpAddr) = (format!("{address}/24").parse().unwrap(), [192, 168, 1, 1].into());
    let addressing = if own.contains(&gateway) { Addressing::InNetwork } else { Addressing::OtherNetwork };
    let mut report = AttachmentReport::new("eth0", gateway, addressing, router);
    report.prefixes.insert(own.trunc());
    LeaseFact {
        node: address.into(),
        attachments: Some([("home".into(), report)].into()),
        ..LeaseFact::default()
    }
}

fn changed(mut lease: LeaseFact, change: impl FnOnce(&mut AttachmentReport)) -> LeaseFact {
    change(lease.attachments.as_mut().unwrap().get_mut("home").unwrap());
    lease
}

fn exclusions<const N: usize>(leases: [LeaseFact; N]) -> [Option<Exclusion>; N] {
    let membership = membership(("192.168.1.0/24", "192.168.1.1"), &leases);
    leases.map(|lease| membership.excluded.get(&lease.node).copied())
}

fn membership((network, gateway): (&str, &str), leases: &[LeaseFact]) -> Membership {
    let spec =
        from_value(json!({"interface": "eth0", "networkCIDR": network, "gatewayIP": gateway})).unwrap();
    let nodes = leases.iter().map(|lease| {
        let status = json!({"addresses": [{"type": "InternalIP", "address": lease.node}]});
        Arc::new(from_value(json!({"metadata": {"name": lease.node}, "status": status})).unwrap())
    });
    let objects = Objects { nodes: nodes.collect(), leases: leases.to_vec(), ..Objects::default() };
    Membership::of("home", &spec, &objects, &Outages::new())
}

#[test]
fn an_old_agent_neither_probes_the_pool_nor_gets_a_link_local_router() {
    let lease = |address, network: Option<&str>| {
        changed(node(address, Answers(HOME_ROUTER)), |report| {
            (report.gateway, report.network) =
                ("fe80::1".parse().unwrap(), network.map(|it| it.parse().unwrap()));
        })
    };
    let leases = [lease("192.168.1.2", None), lease("192.168.1.3", Some("2001:db8::/64"))];
    let found = membership(("2001:db8::/64", "fe80::1"), &leases);
    assert_eq!(found.excluded, [("192.168.1.2".to_owned(), Exclusion::OldAgent)].into());
    assert_eq!(found.prober.unwrap().node, "192.168.1.3");
}

#[test]
fn a_vm_is_left_out_whatever_the_two_routers_do() {
    for at_home in [Answers(HOME_ROUTER), Lost(HOME_ROUTER), Silent] {
        for in_cloud in [Silent, Answers(CLOUD_ROUTER), Lost(CLOUD_ROUTER)] {
            let found = exclusions([node("192.168.1.2", at_home), node("192.0.2.1", in_cloud)]);
            assert_eq!(found, [None, Some(OtherNetwork)], "{at_home:?} {in_cloud:?}");
        }
    }
}

#[test]
fn a_vm_is_left_out_without_the_interface_or_the_family() {
    for (addressing, router) in [(Addressing::NoInterface, NotProbed), (Addressing::Unnumbered, Silent)] {
        let vm = changed(node("192.0.2.1", router), |report| report.addressing = addressing);
        assert_eq!(exclusions([node("192.168.1.2", Probing), vm]), [None, Some(OtherNetwork)]);
    }
}

#[test]
fn a_vm_gets_nothing_before_the_reports_are_complete() {
    let outdated = changed(node("192.0.2.1", Silent), |report| report.interface = "eth1".into());
    for vm in [node("192.0.2.1", Probing), node("192.0.2.1", Answers(CLOUD_ROUTER)), outdated] {
        assert_eq!(exclusions([node("192.168.1.2", Probing), vm]), [None, Some(Unconfirmed)]);
    }
}

#[test]
fn a_node_needs_no_address_in_the_network() {
    for router in [Answers(HOME_ROUTER), Lost(HOME_ROUTER)] {
        assert_eq!(exclusions([node("192.168.1.2", router), node("10.0.0.3", router)]), [None, None]);
        assert_eq!(
            exclusions([node("10.0.0.2", router), node("192.0.2.1", Silent)]),
            [None, Some(OtherNetwork)]
        );
    }
    let dedicated = changed(node("10.0.0.3", Silent), |report| {
        (report.addressing, report.prefixes) = (Addressing::Unnumbered, BTreeSet::new());
    });
    assert_eq!(exclusions([node("192.168.1.2", Silent), dedicated]), [None, None]);
}

#[test]
fn a_neighbour_is_off_link_only_while_the_router_answers_others() {
    for (router, expected) in
        [(Silent, None), (Lost(HOME_ROUTER), None), (Answers(HOME_ROUTER), Some(OffLink))]
    {
        assert_eq!(exclusions([node("10.0.0.2", router), node("10.0.0.3", Silent)]), [None, expected]);
        let swapped =
            changed(node("192.168.1.3", Silent), |report| report.addressing = Addressing::OtherInterface);
        assert_eq!(exclusions([node("192.168.1.2", router), swapped]), [None, expected]);
    }
}
