//! Pods, nodes, the attacher and the controller's single writes in any order, with changes of the leader.

use proptest::prelude::*;

use super::*;

/// One step of a node that keeps the protocol.
fn run_kubelet(world: &mut World, node: &'static str, mounted: &mut BTreeSet<&'static str>, has_pod: bool) {
    if !has_pod {
        if !mounted.remove(node) {
            world.set_in_use(node, false);
        }
        return;
    }
    world.set_in_use(node, true);
    if world.is_reported(node) {
        mounted.insert(node);
    }
}

proptest! {
    #[test]
    fn a_mounted_volume_stays_attached_and_has_one_node(
        steps in proptest::collection::vec((0..20_u8, 0..2_usize), 50..250),
    ) {
        let mut world = World::new("ReadWriteOnce");
        let mut in_flight = BTreeMap::<Item, (Value, Plan)>::new();
        let mut mounted = BTreeSet::new();
        for (step, node) in steps {
            let node = NODES[node];
            match step {
                0 | 1 => world.add_pod(node),
                2 | 3 => world.put("pods", node, Value::Null),
                // What a node knows of its pods may be out of date.
                4..=7 => run_kubelet(&mut world, node, &mut mounted, step < 6),
                8..=10 => world.run_attacher(node),
                11 => {
                    in_flight.clear();
                    world.change_leader();
                }
                _ => {
                    let item = if step < 15 { Item::Volume(VOLUME.into()) } else { Item::Node(node.into()) };
                    if let Some((seen, mut plan)) = in_flight.remove(&item) {
                        if world.step(&item, &seen, &mut plan) {
                            in_flight.insert(item, (seen, plan));
                        }
                    } else if world.queue.remove(&item) {
                        let plan = world.controller.sync(&item, world.now);
                        in_flight.insert(item, (world.get("nodes", node), plan));
                    }
                }
            }
            prop_assert!(world.state().0.len() <= 1);
            for node in &mounted {
                let object = world.get(ATTACHMENTS, &attachment(node));
                prop_assert!(object["status"]["attached"] == true && object["metadata"]["deletionTimestamp"].is_null());
            }
        }
        world.queue.extend(in_flight.into_keys());
        for node in NODES {
            world.put("pods", node, Value::Null);
            world.set_in_use(node, false);
        }
        world.add_pod("c");
        world.assert_settles_on(0, "c");
    }
}
