//! Addresses of many Services are spread over the nodes, and their first place is their final one.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const NODES: [&str; 4] = ["a", "b", "c", "d"];

/// `count` Services with one address, each with one endpoint on each of the first `nodes` nodes.
fn singles(count: usize, nodes: usize) -> Vec<Service> {
    let endpoints: Vec<(&str, u8)> = NODES[..nodes].iter().map(|node| (*node, 1)).collect();
    let single =
        |number| service(&format!("web-{number:02}"), &[&format!("203.0.113.{}", 10 + number)], &endpoints);
    (0..count).map(single).collect()
}

fn held(inputs: &Inputs, node: &str) -> usize {
    inputs.addresses.iter().filter(|address| address.spec.node == node).count()
}

/// Three networks that reach some nodes each, and up to three Services with addresses in any of them.
fn partly_connected() -> impl Strategy<Value = Inputs> {
    let services = vec((vec(0_usize..3, 1..9), vec(0_u8..4, NODES.len())), 1..4);
    (vec(vec(any::<bool>(), NODES.len()), 3), services, 1_i64..6, prop_oneof![Just(0x7), Just(0x7f)])
        .prop_map(|(reaches, services, limit, mask)| {
            let mut inputs = inputs();
            let spec = &mut inputs.config.as_mut().unwrap().spec;
            (spec.max_address_count, spec.firewall_mark_mask) = (limit, mask);
            inputs.networks.clear();
            for (number, reaches) in reaches.iter().enumerate() {
                let mut network = network(&format!("net-{number}"), &format!("10.{number}.0.0/24"), 0);
                let match_labels = BTreeMap::from([(network.name.clone(), "true".to_owned())]);
                for (node, _) in inputs.nodes.iter_mut().zip(reaches).filter(|(_, reaches)| **reaches) {
                    node.labels.extend(match_labels.clone());
                }
                network.spec.node_selector =
                    Some(litek8s_crds::Selector { match_labels, match_expressions: Vec::new() });
                inputs.networks.push(network);
            }
            for (number, (networks, endpoints)) in services.into_iter().enumerate() {
                let endpoints: Vec<(&str, u8)> = NODES.into_iter().zip(endpoints).collect();
                let ip = |(index, network)| format!("10.{network}.0.{}", 10 + 10 * number + index);
                let requested = networks.into_iter().enumerate().map(ip).collect();
                inputs
                    .services
                    .push(Service { requested, ..service(&format!("web-{number}"), &[], &endpoints) });
            }
            inputs
        })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 192, ..ProptestConfig::default() })]

    #[test]
    fn a_first_placement_is_final_also_when_networks_reach_only_some_nodes(mut inputs in partly_connected()) {
        let mut memory = Memory::default();
        let decision = settle(&mut inputs, &mut memory);
        prop_assert!(memory.pending_moves.is_empty(), "{decision}");
        inputs.now = at(1_000 + 2 * STABLE);
        prop_assert_eq!(decide(&inputs, &memory).actions, vec![]);
    }

    #[test]
    fn single_addresses_are_spread_evenly_however_they_arrive(batches in vec(1_usize..6, 1..6), nodes in 1_usize..5) {
        let (mut inputs, mut memory) = (inputs(), Memory::default());
        for batch in batches {
            inputs.services = singles(inputs.services.len() + batch, nodes);
            settle(&mut inputs, &mut memory);
            let even = inputs.services.len() / nodes;
            for node in &NODES[..nodes] {
                prop_assert!((even..=even + 1).contains(&held(&inputs, node)), "{}", placements(&inputs));
            }
        }
    }
}

#[test]
fn addresses_that_share_a_node_stay_there_and_are_spread_when_it_is_lost() {
    let mut inputs = inputs();
    inputs.services = singles(6, 1);
    settle(&mut inputs, &mut Memory::default());
    inputs.services = singles(6, 4);
    let mut memory = Memory::recall(&inputs);
    for now in [1_000, 1_000 + 2 * STABLE] {
        inputs.now = at(now);
        assert_eq!(decide(&inputs, &memory).actions, []);
    }
    inputs.nodes.remove(0);
    settle(&mut inputs, &mut memory);
    assert_eq!(NODES.map(|node| held(&inputs, node)), [0, 2, 2, 2]);
}

#[test]
fn an_address_with_one_possible_node_is_not_crowded_out() {
    let mut inputs = web(&[10], &[("a", 1), ("b", 1)], &[], 1);
    inputs.networks.push(network("other", "198.51.100.0/24", 0));
    inputs.nodes[1].unavailable.insert("other".into(), "no carrier".into());
    inputs.services[0].requested.push("198.51.100.11".into());
    settle(&mut inputs, &mut Memory::default());
    assert_eq!(placements(&inputs), "a: .11#2; b: .10#1");
}
