//! Several pools on one LAN, from the VipNetworks to the Services' addresses.

use litek8s_crds::Selector;
use litek8s_crds::detection::DetectedLink;

use super::*;
use crate::vip::fixture::{decide, inputs, network, service, settle};
use crate::vip::inputs::Unnamed;
use crate::vip::placement::decision::Decision;

fn pool(name: &str, age: i64, first: u8, last: u8) -> Network {
    let mut network = network(name, "203.0.113.0/24", age);
    network.spec.pool = vec![format!("203.0.113.{first}-203.0.113.{last}")];
    network
}

fn only_for(namespace: &str, mut network: Network) -> Network {
    let match_labels = [("name".to_owned(), namespace.to_owned())].into();
    network.spec.namespace_selector = Some(Selector { match_labels, match_expressions: Vec::new() });
    network
}

fn behind(router: &str, network: &mut Network) {
    network.detection.status =
        Some(DetectedLink { router_mac: Some(router.into()), ..DetectedLink::default() });
}

fn asking(name: &str, pool: Option<&str>) -> Service {
    let unnamed = Unnamed { network: pool.map(str::to_owned), ..Unnamed::default() };
    Service { unnamed: Some(unnamed), ..service(name, &[], &[("a", 1)]) }
}

struct World {
    inputs: Inputs,
    memory: Memory,
}

impl World {
    fn new(networks: Vec<Network>, services: Vec<Service>) -> Self {
        let namespaces = [("default".to_owned(), [("name".to_owned(), "default".to_owned())].into())].into();
        Self { inputs: Inputs { networks, services, namespaces, ..inputs() }, memory: Memory::default() }
    }

    /// `app` has .50 of `general`, and `proxy` has .41 of `ingress`.
    fn in_use() -> Self {
        let services = vec![asking("app", Some("general")), asking("proxy", Some("ingress"))];
        let mut world = Self::new(vec![pool("general", 0, 50, 59), pool("ingress", 1, 41, 42)], services);
        assert_eq!(world.vips(), "app .50 general, proxy .41 ingress");
        world
    }

    fn settle(&mut self) -> Decision {
        settle(&mut self.inputs, &mut self.memory)
    }

    /// Each VIP with its Service and its VipNetwork.
    fn vips(&mut self) -> String {
        self.settle();
        let vips = self.inputs.addresses.iter().map(|one| {
            let ip = one.ip().unwrap().to_string();
            format!("{} {} {}", one.spec.service.name, ip.trim_start_matches("203.0.113"), one.spec.network)
        });
        Vec::from_iter(vips.collect::<BTreeSet<_>>()).join(", ")
    }

    fn assert_nothing_changes(&mut self) {
        let decision = decide(&self.inputs, &self.memory);
        assert!(decision.actions.is_empty(), "{decision}");
        assert_eq!(self.vips(), "app .50 general, proxy .41 ingress");
    }
}

#[test]
fn each_pool_has_its_own_name_and_namespaces() {
    let networks = vec![
        pool("general", 0, 50, 59),
        pool("dns", 1, 33, 33),
        only_for("other", pool("theirs", 2, 70, 79)),
    ];
    let services = vec![
        asking("any", None),
        asking("named", Some("dns")),
        service("listed", &["203.0.113.55"], &[("a", 1)]),
        service("stranger", &["203.0.113.70", "203.0.113.99"], &[("a", 1)]),
    ];
    let mut world = World::new(networks, services);
    assert_eq!(world.vips(), "any .50 general, listed .55 general, named .33 dns");
    let decision = world.settle();
    let message = &decision.services.last().unwrap().verdict.message;
    assert!(
        message.contains(".70: NamespaceNotAllowed") && message.contains(".99: OutsidePool"),
        "{message}"
    );
    let states = decision.networks.iter().map(|one| (one.ready.good, one.used, one.free));
    assert_eq!(Vec::from_iter(states), [(true, 1, Some(0)), (true, 2, Some(8)), (true, 0, Some(10))]);
}

#[test]
fn without_a_request_the_namespaces_own_pool_comes_first_and_a_reserved_one_never() {
    let mut reserved = pool("a-reserved", 0, 10, 19);
    reserved.spec.auto_assign = Some(false);
    let own = only_for("default", pool("own", 0, 70, 70));
    let networks = vec![reserved, pool("dns", 0, 33, 33), pool("general", 0, 50, 51), own];
    let mut services = Vec::from(["s1", "s2", "s3", "s4", "s5"].map(|name| asking(name, None)));
    services.push(asking("s6", Some("a-reserved")));
    assert_eq!(
        World::new(networks, services).vips(),
        "s1 .70 own, s2 .50 general, s3 .51 general, s4 .33 dns, s6 .10 a-reserved"
    );
}

#[test]
fn a_network_that_cannot_share_says_why() {
    type Edit = fn(&mut Network);
    let edits: [(Edit, &str); 6] = [
        (|one| one.spec.pool.clear(), "a pool each"),
        (|one| one.spec.network_cidr = "203.0.112.0/23".into(), "the same networkCIDR"),
        (|one| one.spec.gateway_ip = "203.0.113.254".into(), "the same gatewayIP"),
        (|one| behind("other", one), "different routers"),
        (
            |one| one.spec.pool.push("203.0.113.56/29".into()),
            "203.0.113.56 is also in the pool of VipNetwork general",
        ),
        (|one| one.spec.pool = vec!["203.0.113.9-203.0.113.2".into()], "lower address first"),
    ];
    for (edit, expected) in edits {
        let mut world = World::new(vec![pool("general", 0, 50, 59), pool("second", 1, 40, 49)], Vec::new());
        behind("home", &mut world.inputs.networks[0]);
        edit(&mut world.inputs.networks[1]);
        let networks = world.settle().networks;
        assert!(networks[0].ready.good && networks[1].ready.message.contains(expected), "{networks:?}");
    }
}

#[test]
fn no_edit_of_one_pool_disturbs_the_vips_of_either() {
    type Edit = fn(&mut Vec<Network>);
    let edits: [Edit; 7] = [
        |all| all[0].spec.pool.push("203.0.113.41".into()),
        |all| all[1].spec.pool.push("203.0.113.50".into()),
        |all| all[1].spec.pool = vec!["203.0.113.42".into()],
        |all| all[1].spec.pool = vec!["203.0.113.42-203.0.113.41".into()],
        |all| all[1].detection.problem = Some(("Detecting", String::new())),
        |all| ["old", "new"].iter().zip(all).for_each(|(router, network)| behind(router, network)),
        |all| all.push(only_for("other", pool("third", -1, 41, 50))),
    ];
    for edit in edits {
        let mut world = World::in_use();
        edit(&mut world.inputs.networks);
        world.assert_nothing_changes();
    }
}

#[test]
fn an_address_passes_to_another_pool_only_with_its_service() {
    let mut world = World::in_use();
    world.inputs.networks[0] = pool("general", 0, 51, 59);
    world.inputs.networks.push(only_for("other", pool("split", 2, 50, 50)));
    world.assert_nothing_changes();
    world.inputs.services[0] = asking("app", None);
    world.assert_nothing_changes();
    world.inputs.networks[2].spec.namespace_selector = None;
    assert_eq!(world.vips(), "app .50 split, proxy .41 ingress");
}

#[test]
fn a_service_keeps_its_address_while_its_pool_is_created_again() {
    let mut world = World::in_use();
    world.inputs.networks.pop();
    assert_eq!(world.vips(), "app .50 general, proxy .41 general");
    world.inputs.networks.push(pool("ingress", 5, 40, 42));
    assert_eq!(world.vips(), "app .50 general, proxy .41 ingress");
}

#[test]
fn no_other_pool_serves_the_addresses_of_one_that_is_not_detected_yet() {
    let (mut general, mut waiting) =
        (pool("general", 0, 50, 59), only_for("other", pool("waiting", 1, 40, 40)));
    general.spec.pool_only = Some(false);
    (waiting.spec.network_cidr, waiting.detection.problem) =
        (String::new(), Some(("Detecting", String::new())));
    let services = vec![service("web", &["203.0.113.40", "203.0.113.99"], &[("a", 1)])];
    let mut world = World::new(vec![general, waiting], services);
    assert_eq!(world.vips(), "web .99 general");
    assert!(world.settle().services[0].verdict.message.contains("VipNetwork waiting is not ready"));
}
