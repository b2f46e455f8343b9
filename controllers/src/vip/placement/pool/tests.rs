//! Which Service gets which address of a pool, and that it keeps it.

use jiff::SignedDuration;
use proptest::prelude::*;

use super::*;
use crate::vip::fixture::{address, at, decide, execute, inputs, network, placements, service, settle};
use crate::vip::placement::decision::Decision;
use crate::vip::placement::networks::merged;
use crate::vip::placement::report::ServiceReport;

/// Services that list no address, each with an endpoint on `a`, and a pool.
fn world(names: &[&str], pool: &[&str]) -> Inputs {
    let mut inputs = inputs();
    inputs.networks[0].spec.pool = pool.iter().map(|text| (*text).to_owned()).collect();
    inputs.services = names.iter().map(|name| unnamed(name)).collect();
    inputs
}

fn unnamed(name: &str) -> Service {
    Service { unnamed: Some(Unnamed::default()), ..service(name, &[], &[("a", 1)]) }
}

/// The addresses in each Service's status.
fn said(decision: &Decision) -> Vec<String> {
    let words = |service: &ServiceReport| {
        let all: Vec<String> = service.placed.iter().map(ToString::to_string).collect();
        format!("{}: {}", service.key.name, all.join(" "))
    };
    decision.services.iter().map(words).collect()
}

/// Writes the statuses, so that another controller can continue from the objects alone.
fn written(inputs: &mut Inputs, decision: &Decision) {
    for service in &mut inputs.services {
        let report = decision.services.iter().find(|report| report.uid == service.uid).unwrap();
        if let Some(unnamed) = &mut service.unnamed {
            unnamed.had.clone_from(&report.placed);
        }
    }
}

/// Runs the controller as `settle` does, while the nodes find that other devices use these addresses.
fn settle_beside(devices: &[&str], inputs: &mut Inputs, memory: &mut Memory) -> Vec<String> {
    for _ in 0..12 {
        for address in &mut inputs.addresses {
            let is_used = devices.contains(&address.ip().unwrap().to_string().as_str());
            (address.ready, address.conflict) = (!is_used, is_used.then(|| "a phone has it".to_owned()));
        }
        let decision = decide(inputs, memory);
        memory.clone_from(&decision.memory);
        written(inputs, &decision);
        if decision.actions.is_empty() {
            return said(&decision);
        }
        execute(inputs, &decision.actions);
    }
    panic!("never settled: {}", decide(inputs, memory));
}

#[test]
fn addresses_that_other_devices_use_are_skipped() {
    let (mut inputs, mut memory) = (world(&["one"], &["203.0.113.20-203.0.113.29"]), Memory::default());
    let devices = ["203.0.113.20", "203.0.113.21"];
    assert_eq!(settle_beside(&devices, &mut inputs, &mut memory), ["one: 203.0.113.22"]);
    assert_eq!(placements(&inputs), "a: .22#1");
    inputs.services.push(unnamed("two"));
    assert_eq!(said(&decide(&inputs, &memory)), ["one: 203.0.113.22", "two: 203.0.113.23"]);

    // Even a freed address is better, but only for ten minutes.
    inputs.networks[0].spec.pool = vec!["203.0.113.20-203.0.113.22".into()];
    inputs.services.remove(0);
    inputs.addresses.clear();
    assert_eq!(said(&decide(&inputs, &memory)), ["two: 203.0.113.22"]);
    inputs.now += SignedDuration::from_mins(10);
    assert_eq!(said(&decide(&inputs, &memory)), ["two: 203.0.113.20"]);
}

#[test]
fn an_address_that_has_worked_does_not_change_for_a_newcomer() {
    for (seconds, restarts, expected) in [(2, false, "21"), (5, false, "20"), (2, true, "20")] {
        let (mut inputs, mut memory) = (world(&["one"], &["203.0.113.20-203.0.113.29"]), Memory::default());
        assert_eq!(settle_beside(&[], &mut inputs, &mut memory), ["one: 203.0.113.20"]);
        inputs.now += SignedDuration::from_secs(seconds);
        if restarts {
            memory = Memory::recall(&inputs);
        }
        let found = settle_beside(&["203.0.113.20"], &mut inputs, &mut memory);
        assert_eq!(found, [format!("one: 203.0.113.{expected}")], "{seconds} s, restart: {restarts}");
    }
}

#[test]
fn a_service_waits_for_a_used_address_while_the_pool_has_no_better_one() {
    let (mut inputs, mut memory) =
        (world(&["one", "two"], &["203.0.113.20-203.0.113.22"]), Memory::default());
    // This one has no endpoint, so no VipAddress shows that its address is taken.
    inputs.services[1].endpoints.clear();
    let devices = ["203.0.113.20", "203.0.113.22"];
    assert_eq!(settle_beside(&devices, &mut inputs, &mut memory), ["one: 203.0.113.22", "two: 203.0.113.21"]);
    inputs.networks[0].spec.pool.push("203.0.113.30".to_owned());
    assert_eq!(settle_beside(&devices, &mut inputs, &mut memory), ["one: 203.0.113.30", "two: 203.0.113.21"]);
}

#[test]
fn a_service_that_names_no_address_gets_the_lowest_free_one_and_keeps_it() {
    let mut inputs = world(&["one", "two"], &["203.0.113.20-203.0.113.22", "203.0.113.0/30"]);
    // `.0` is the network address, `.1` the gateway, `.2` is listed by a Service, and `.3` belongs to a node.
    inputs.services.push(service("listing", &["203.0.113.2"], &[("a", 1)]));
    inputs.nodes[1].addresses = vec!["203.0.113.3".parse().unwrap()];
    let mut memory = Memory::default();
    let first = settle(&mut inputs, &mut memory);
    assert_eq!(said(&first), ["listing: 203.0.113.2", "one: 203.0.113.20", "two: 203.0.113.21"]);
    assert_eq!(placements(&inputs), "a: .2#1 .20#1 .21#1");
    assert_eq!(first.networks[0].free, Some(1));
    written(&mut inputs, &first);
    // An older Service is created, the first one is deleted, and another controller takes over.
    inputs.services.remove(0);
    inputs.services.push(Service { created: at(1), ..unnamed("elder") });
    let restarted = decide(&inputs, &Memory::default());
    let expected = ["elder: 203.0.113.22", "listing: 203.0.113.2", "two: 203.0.113.21"];
    assert_eq!(said(&restarted), expected, "what is still on a node is not free");
    let mut memory = Memory::default();
    settle(&mut inputs, &mut memory);
    inputs.services.push(unnamed("last"));
    assert!(said(&settle(&mut inputs, &mut memory)).contains(&"last: 203.0.113.20".to_owned()));
}

#[test]
fn an_address_stays_when_a_deleted_service_turns_out_to_have_had_it() {
    let pool = ["203.0.113.20-203.0.113.22"];
    let mut before = world(&["gone"], &pool);
    settle(&mut before, &mut Memory::default());
    for at in [0, 1] {
        let (mut inputs, mut memory) = (world(&["web"], &pool), Memory::default());
        settle(&mut inputs, &mut memory);
        inputs.addresses.insert(at, before.addresses[0].clone());
        assert_eq!(given(&give(&inputs, &memory, &memory.trials)), memory.given);
    }
}

#[test]
fn an_address_stays_without_endpoints_without_a_pool_and_without_its_network() {
    let mut inputs = world(&["web"], &["203.0.113.20/32"]);
    let mut memory = Memory::default();
    let first = settle(&mut inputs, &mut memory);
    written(&mut inputs, &first);
    inputs.services[0].endpoints.clear();
    inputs.addresses.clear();
    inputs.networks[0].spec.pool.clear();
    for step in ["no pool", "no network"] {
        let decision = decide(&inputs, &Memory::default());
        assert_eq!(said(&decision), ["web: 203.0.113.20"], "{step}");
        assert!(!decision.services[0].verdict.good);
        inputs.networks.clear();
    }
}

#[test]
fn a_service_that_was_given_an_address_is_not_robbed_of_it() {
    let mut inputs = world(&["web"], &["203.0.113.20/31"]);
    inputs.services[0].endpoints.clear();
    let mut memory = Memory::default();
    settle(&mut inputs, &mut memory);
    inputs.services.push(Service { created: at(1), ..service("robber", &["203.0.113.20"], &[("a", 1)]) });
    let decision = decide(&inputs, &memory);
    assert_eq!(said(&decision), ["robber: ", "web: 203.0.113.20"]);
    assert!(decision.services[0].verdict.message.contains("AddressInUse"), "{decision}");
    // The statuses of two Services hold the same address: the one with a VipAddress for it keeps it, and the other gets
    // a new one.
    let mut inputs = world(&["one", "two"], &["203.0.113.20/31"]);
    for service in &mut inputs.services {
        service.unnamed.as_mut().unwrap().had = vec!["203.0.113.20".parse().unwrap()];
    }
    inputs.addresses = vec![address("two", 1, "203.0.113.20", "a")];
    assert_eq!(said(&decide(&inputs, &Memory::default())), ["one: 203.0.113.21", "two: 203.0.113.20"]);
    inputs.addresses.clear();
    assert_eq!(said(&decide(&inputs, &Memory::default())), ["one: 203.0.113.20", "two: 203.0.113.21"]);
}

#[test]
fn what_another_implementation_gave_stays_if_it_can_be_a_vip() {
    let mut inputs = world(&["web"], &["203.0.113.20/31"]);
    inputs.nodes[1].addresses = vec!["203.0.113.3".parse().unwrap(), "192.0.2.1".parse().unwrap()];
    inputs.networks[0].spec.pool.push("203.0.113.60".into());
    inputs.services.push(service("listing", &["203.0.113.60"], &[("a", 1)]));
    let mut given = |ip: &str| {
        let had = vec![ip.parse().unwrap()];
        inputs.services[0].unnamed = Some(Unnamed { had, foreign: true, ..Unnamed::default() });
        said(&decide(&inputs, &Memory::default())).remove(1)
    };
    assert_eq!(given("203.0.113.50"), "web: 203.0.113.50");
    for (ip, whose) in [
        ("203.0.113.3", "a node's, as the load balancer of k3s gives them"),
        ("192.0.2.1", "a node's on another network"),
        ("198.51.100.7", "nobody's"),
        ("203.0.113.60", "another Service's"),
    ] {
        assert_eq!(given(ip), "web: 203.0.113.20", "{whose}");
    }
}

#[test]
fn who_may_not_have_an_address_takes_none_from_the_pool() {
    let mut inputs = world(&["web"], &["203.0.113.20"]);
    let mut other = service("other", &["203.0.113.20"], &[("a", 1)]);
    other.key.namespace = "elsewhere".into();
    inputs.services.push(other);
    let labels = BTreeMap::from([("vips".to_owned(), "public".to_owned())]);
    inputs.namespaces =
        [("default".to_owned(), labels.clone()), ("elsewhere".to_owned(), BTreeMap::new())].into();
    inputs.networks[0].spec.namespace_selector =
        Some(litek8s_crds::Selector { match_labels: labels, match_expressions: Vec::new() });
    let decision = decide(&inputs, &Memory::default());
    assert_eq!(said(&decision), ["web: 203.0.113.20", "other: "]);
}

#[test]
fn whoever_gets_none_is_told_why_and_gets_the_next_that_is_free() {
    let mut inputs = world(&["one", "two"], &["203.0.113.20"]);
    let mut memory = Memory::default();
    let first = decide(&inputs, &memory);
    let told = &first.services[1];
    assert_eq!(
        (told.verdict.reason.as_str(), told.verdict.message.as_str()),
        (
            "NotPlaced",
            "0/1 placed: IPv4: PoolExhausted, every address in the pool of VipNetwork public is taken"
        )
    );
    assert_eq!(
        first.notes.iter().map(|note| (note.kind.reason(), note.message.as_str())).collect::<Vec<_>>(),
        [("VipUnplaced", "IPv4: every address in the pool of VipNetwork public is taken")]
    );
    execute(&mut inputs, &first.actions);
    assert_eq!(decide(&inputs, &first.memory).notes, [], "once");
    inputs.services.remove(0);
    settle(&mut inputs, &mut memory);
    assert_eq!(placements(&inputs), "a: .20#1");
    inputs.services[0].unnamed.as_mut().unwrap().network = Some("other".into());
    let moved = decide(&inputs, &memory);
    assert!(moved.services[0].verdict.message.contains("VipNetwork other does not exist"), "{moved}");
}

#[test]
fn each_family_has_an_address_and_one_will_do_where_the_service_says_so() {
    let mut inputs = world(&["web"], &["203.0.113.20"]);
    let mut long = network("long", "2001:db8::/64", 0);
    long.spec.pool = vec!["2001:db8::100-2001:db8::1ff".into()];
    inputs.services[0].families = vec!["IPv6".into(), "IPv4".into()];
    let one = decide(&inputs, &Memory::default());
    assert!(one.services[0].verdict.message.contains("IPv6: NoPool"), "{one}");
    inputs.services[0].unnamed.as_mut().unwrap().either = true;
    let one = decide(&inputs, &Memory::default());
    assert_eq!((said(&one), one.services[0].addresses.len()), (vec!["web: 203.0.113.20".to_owned()], 1));
    inputs.networks.push(long);
    assert_eq!(said(&decide(&inputs, &Memory::default())), ["web: 203.0.113.20 2001:db8::100"]);
}

#[test]
fn ranges_are_read_and_joined() {
    let range = |text: &str| cidr::range(text).map(|(first, last)| format!("{first} {last}"));
    assert_eq!(range("203.0.113.64/26").as_deref(), Some("203.0.113.64 203.0.113.127"));
    assert_eq!(range("2001:db8::1-2001:db8::f").as_deref(), Some("2001:db8::1 2001:db8::f"));
    assert_eq!(range("203.0.113.9").as_deref(), Some("203.0.113.9 203.0.113.9"));
    for wrong in ["203.0.113.9-8", "203.0.113.9-203.0.113.8", "203.0.113.9-2001:db8::", "", "-"] {
        assert_eq!(range(wrong), None, "{wrong}");
    }
    let [a, b, c, d] = [1, 5, 6, 9].map(|last| IpAddr::from([203, 0, 113, last]));
    assert_eq!(merged(vec![(c, d), (a, c), (b, b)]), [(a, d)]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    /// Services are created and deleted, and other controllers take over, while some status writes are lost.
    #[test]
    fn no_address_is_given_twice_and_none_changes(steps in proptest::collection::vec((0_usize..8, 0_u8..4), 1..24)) {
        let names = ["s0", "s1", "s2", "s3", "s4", "s5", "s6", "s7"];
        let mut inputs = world(&[], &["203.0.113.20-203.0.113.25"]);
        let mut memory = Memory::default();
        let mut had: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
        for (which, what) in steps {
            let there = inputs.services.iter().position(|service| service.key.name == names[which]);
            match (there, what) {
                (Some(at), 0) => drop(had.remove(&inputs.services.remove(at).uid)),
                (None, 0..3) => inputs.services.push(unnamed(names[which])),
                (Some(_), 1) => memory = Memory::default(),
                _ => {}
            }
            let decision = settle(&mut inputs, &mut memory);
            // Only a controller that starts depends on the status, so a lost write matters only when another one takes
            // over.
            written(&mut inputs, &decision);
            let mut all = BTreeSet::new();
            for service in &decision.services {
                for ip in &service.placed {
                    prop_assert!(all.insert(*ip), "{ip} twice");
                }
                if let Some(before) = had.get(&service.uid).filter(|before| !before.is_empty()) {
                    prop_assert_eq!(before, &service.placed);
                }
                had.insert(service.uid.clone(), service.placed.clone());
            }
            prop_assert_eq!(all.len(), inputs.services.len().min(6));
        }
    }
}

/// Lets the node `a` probe for the controller.
fn probed(inputs: &mut Inputs, in_use: &[(&str, bool)]) {
    let prober = inputs.networks[0].membership.prober.get_or_insert_default();
    prober.node = "a".into();
    prober.in_use = in_use.iter().map(|&(ip, is_used)| (ip.parse().unwrap(), is_used)).collect();
}

/// One decision: the Services' addresses, the first Service's reason, and the addresses to probe.
fn round(inputs: &mut Inputs, memory: &mut Memory) -> (Vec<String>, String, Vec<String>) {
    let plan = crate::vip::placement::decide::decide(inputs, memory);
    memory.clone_from(&plan.decision.memory);
    written(inputs, &plan.decision);
    let probes = plan.probes.into_values().flat_map(|probe| probe.addresses).collect();
    (said(&plan.decision), plan.decision.services[0].verdict.reason.clone(), probes)
}

#[test]
fn an_address_is_published_only_after_no_device_has_answered_for_it() {
    let (mut inputs, mut memory) = (world(&["web"], &["203.0.113.50-203.0.113.51"]), Memory::default());
    inputs.services[0].endpoints.clear();
    let withheld =
        |reason: &str, ip: &str| (vec!["web: ".to_owned()], reason.to_owned(), vec![ip.to_owned()]);
    probed(&mut inputs, &[]);
    assert_eq!(round(&mut inputs, &mut memory), withheld("Pending", "203.0.113.50"));
    probed(&mut inputs, &[("203.0.113.50", true)]);
    assert_eq!(round(&mut inputs, &mut memory), withheld("Pending", "203.0.113.51"));
    probed(&mut inputs, &[("203.0.113.51", true)]);
    inputs.now += SignedDuration::from_secs(60);
    assert_eq!(round(&mut inputs, &mut memory), withheld("AddressConflict", "203.0.113.51"));
    probed(&mut inputs, &[("203.0.113.51", false)]);
    assert_eq!(round(&mut inputs, &mut memory).0, ["web: 203.0.113.51"]);

    probed(&mut inputs, &[("203.0.113.51", true)]);
    let (published, _, probes) = round(&mut inputs, &mut Memory::default());
    assert_eq!(
        (published, probes),
        (vec!["web: 203.0.113.51".to_owned()], Vec::new()),
        "a newcomer changes nothing"
    );
}

#[test]
fn an_address_that_is_not_published_yet_goes_to_a_service_that_asks_for_it() {
    let (mut inputs, mut memory) = (world(&["web"], &["203.0.113.50-203.0.113.51"]), Memory::default());
    probed(&mut inputs, &[]);
    assert_eq!(round(&mut inputs, &mut memory).2, ["203.0.113.50"]);
    inputs.services.push(service("dns", &["203.0.113.50"], &[]));
    assert_eq!(round(&mut inputs, &mut memory).2, ["203.0.113.51"]);
}

#[test]
fn a_previous_address_that_a_device_has_taken_is_not_given_back() {
    let (mut inputs, mut memory) = (world(&["web"], &["203.0.113.50-203.0.113.51"]), Memory::default());
    inputs.services[0].history.restored = vec!["203.0.113.51".parse().unwrap()];
    assert_eq!(settle_beside(&["203.0.113.51"], &mut inputs, &mut memory), ["web: 203.0.113.50"]);
}

#[test]
fn a_restored_service_waits_for_the_network_of_its_address() {
    let mut inputs = world(&["web"], &["203.0.113.50"]);
    let mut home = network("home", "", 0);
    home.spec.pool = vec!["192.168.1.50-192.168.1.59".into()];
    home.detection.problem = Some(("Detecting", String::new()));
    inputs.networks.push(home);
    inputs.services[0].history.restored = vec!["192.168.1.55".parse().unwrap()];
    assert_eq!(said(&decide(&inputs, &Memory::default())), ["web: 192.168.1.55"]);
}

#[test]
fn a_node_that_does_not_probe_delays_an_address_only_briefly() {
    let (mut inputs, mut memory) = (world(&["web"], &["203.0.113.50"]), Memory::default());
    probed(&mut inputs, &[]);
    let decision = decide(&inputs, &memory);
    assert!(decision.actions.is_empty(), "{decision}");
    assert_eq!(decision.networks[0].free, Some(0));
    (inputs.now, memory) = (decision.wake.unwrap(), decision.memory);
    assert_eq!(round(&mut inputs, &mut memory).0, ["web: 203.0.113.50"]);
}

#[test]
fn services_keep_their_host_parts_in_a_new_prefix_even_during_a_move() {
    let renumber = |inputs: &mut Inputs, prefix: &str| {
        inputs.networks[0] = network("public", &format!("{prefix}::/64"), 0);
        inputs.networks[0].spec.pool = vec![format!("{prefix}::50-{prefix}::59")];
        inputs.networks[0].detection.follows_prefix = true;
    };
    let (mut inputs, mut memory) = (world(&["first", "second", "third"], &[]), Memory::default());
    for service in &mut inputs.services {
        (service.families, service.endpoints[0].address) = (vec!["IPv6".into()], "fd42::5".parse().unwrap());
    }
    renumber(&mut inputs, "2001:db8:1");
    settle_beside(&[], &mut inputs, &mut memory);
    inputs.services.remove(0);
    settle_beside(&[], &mut inputs, &mut memory);

    inputs.services[0].endpoints[0].node = Some("b".into());
    let moving = decide(&inputs, &memory);
    execute(&mut inputs, &moving.actions);
    for mut memory in [moving.memory, Memory::default()] {
        let mut inputs = inputs.clone();
        renumber(&mut inputs, "2001:db8:2");
        let addresses = settle_beside(&[], &mut inputs, &mut memory);
        assert_eq!(addresses, ["second: 2001:db8:2::51", "third: 2001:db8:2::52"]);
        let mut placed =
            Vec::from_iter(inputs.addresses.iter().map(|one| (&*one.spec.virtual_cidr, &*one.spec.node)));
        placed.sort_unstable();
        assert_eq!(placed, [("2001:db8:2::51/64", "b"), ("2001:db8:2::52/64", "a")]);
    }

    renumber(&mut inputs, "2001:db8:2");
    for name in ["fourth", "first"] {
        inputs.services.push(Service { families: vec!["IPv6".into()], ..unnamed(name) });
    }
    let addresses = said(&decide(&inputs, &memory));
    assert_eq!(addresses[..2], ["first: 2001:db8:2::50", "fourth: 2001:db8:2::53"]);
}
