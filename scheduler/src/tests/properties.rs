//! What holds after any sequence of changes, refused writes and new leaders.

use litek8s_protocol::local_path::DIRECTORY;
use proptest::prelude::*;

use super::binding::using;
use super::*;

const APPS: [&str; 2] = ["a", "b"];

#[derive(Debug, Clone)]
enum Step {
    Node {
        number: u8,
        cpu: u8,
        tainted: bool,
    },
    Pod {
        app: usize,
        cpu: u8,
        priority: i32,
        rule: Rule,
    },
    /// The pod at this position is gone.
    End(usize),
    Refuse(usize),
    Restart,
    Settle,
}

#[derive(Debug, Clone, Copy)]
enum Rule {
    None,
    Port,
    Near(usize),
    Apart(usize),
    Spread,
    Claim(u8),
}

fn step() -> impl Strategy<Value = Step> {
    let rule = prop_oneof![
        2 => Just(Rule::None),
        1 => Just(Rule::Port),
        1 => (0..2_usize).prop_map(Rule::Near),
        1 => (0..2_usize).prop_map(Rule::Apart),
        1 => Just(Rule::Spread),
        1 => (0..2_u8).prop_map(Rule::Claim),
    ];
    prop_oneof![
        3 => (0..3_u8, 2..6_u8, prop::bool::weighted(0.2))
            .prop_map(|(number, cpu, tainted)| Step::Node { number, cpu, tainted }),
        8 => (0..2_usize, 0..4_u8, 0..3, rule)
            .prop_map(|(app, cpu, priority, rule)| Step::Pod { app, cpu, priority, rule }),
        3 => (0..8_usize).prop_map(Step::End),
        1 => (1..3_usize).prop_map(Step::Refuse),
        1 => Just(Step::Restart),
        5 => Just(Step::Settle),
    ]
}

fn take(world: &mut World, step: Step) {
    match step {
        Step::Node { number, cpu, tainted } => {
            let name = format!("n{number}");
            let cpu = amount(&world.get(Kind::Node, &name)["status"]["allocatable"]["cpu"]).max(cpu.into());
            let taints = if tainted { json!([{"key": "k", "effect": "NoSchedule"}]) } else { json!([]) };
            let node = json!({
                "metadata": {"labels": {ZONE: (number % 2).to_string()}, "annotations": {DIRECTORY: "/storage"}},
                "spec": {"taints": taints}, "status": {"allocatable": {"cpu": cpu.to_string(), "pods": "4"}},
            });
            world.add_node(&name, node);
        }
        Step::Pod { app, cpu, priority, rule } => {
            let mut spec = match rule {
                Rule::None => json!({}),
                Rule::Port => host_port(80),
                Rule::Near(app) => json!({"affinity": {"podAffinity": {REQUIRED: [term(APPS[app], ZONE)]}}}),
                Rule::Apart(app) => {
                    json!({"affinity": {"podAntiAffinity": {REQUIRED: [term(APPS[app], HOSTNAME)]}}})
                }
                Rule::Spread => spread(APPS[app], ZONE, &json!({})),
                Rule::Claim(number) => using(&format!("c{number}")),
            };
            spec["priority"] = json!(priority);
            let name = format!("{}-{}", APPS[app], world.revision);
            world.add_pod(&name, merged(requesting(&cpu.to_string()), &spec));
        }
        Step::End(position) => {
            let name = world.all(Kind::Pod).nth(position).map(|(name, _)| name.to_owned());
            name.inspect(|name| world.remove(Kind::Pod, name));
        }
        Step::Refuse(count) => world.refusals = count,
        Step::Restart => world.restart(),
        Step::Settle => world.settle(),
    }
}

fn amount(quantity: &Value) -> u32 {
    quantity.as_str().map_or(0, |text| text.parse().unwrap())
}

/// Checks the pods on each node against the rules, without the code under test.
fn assert_no_rule_is_broken(world: &World) {
    for (name, node) in world.all(Kind::Node) {
        let pods: Vec<&Value> =
            world.all(Kind::Pod).map(|it| it.1).filter(|it| it["spec"]["nodeName"] == name).collect();
        let containers = || pods.iter().map(|pod| &pod["spec"]["containers"][0]);
        let cpu: u32 = containers().map(|it| amount(&it["resources"]["requests"]["cpu"])).sum();
        assert!(
            pods.len() <= 4 && cpu <= amount(&node["status"]["allocatable"]["cpu"]),
            "{name} is overcommitted"
        );
        assert!(containers().filter(|it| it["ports"].is_array()).count() <= 1, "{name} gives a port twice");
        for pod in &pods {
            let avoided =
                &pod["spec"]["affinity"]["podAntiAffinity"][REQUIRED][0]["labelSelector"]["matchLabels"];
            assert!(
                pods.iter().all(|other| other == pod || other["metadata"]["labels"] != *avoided),
                "{pod}"
            );
            if let Some(claim) = pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"].as_str() {
                let volume = world.get(Kind::PersistentVolume, world.volume_of(claim).unwrap());
                assert_eq!(volume["metadata"]["annotations"][litek8s_protocol::local_path::NODE], name);
            }
        }
    }
}

/// Lets all terminating pods end, until there is none.
fn come_to_rest(world: &mut World) {
    for _ in 0..100 {
        world.settle();
        assert_no_rule_is_broken(world);
        let terminating =
            world.all(Kind::Pod).find(|(_, pod)| pod["metadata"]["deletionTimestamp"].is_string());
        let Some(name) = terminating.map(|(name, _)| name.to_owned()) else { return };
        world.remove(Kind::Pod, &name);
    }
    panic!("pods are preempted without end");
}

fn placements(world: &World) -> Vec<(String, Value)> {
    world.all(Kind::Pod).map(|(name, pod)| (name.to_owned(), pod["spec"]["nodeName"].clone())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// A new leader tries every pod. If it can place one more, a change has failed to wake that pod.
    #[test]
    fn no_rule_is_broken_and_no_pod_that_fits_is_left_waiting(steps in prop::collection::vec(step(), 1..40)) {
        let mut world = World::new();
        ["c0", "c1"].into_iter().for_each(|name| world.add_claim(name, json!({})));
        for step in steps {
            take(&mut world, step);
            assert_no_rule_is_broken(&world);
        }
        come_to_rest(&mut world);
        let before = placements(&world);
        prop_assert!(before.iter().all(|(name, _)| !world.result(name).is_empty()), "a pod waits without a message");
        world.restart();
        come_to_rest(&mut world);
        prop_assert_eq!(placements(&world), before);
    }

    #[test]
    fn no_volume_is_given_twice_and_none_that_suits_stays_free(
        objects in prop::collection::vec((any::<bool>(), 1..4_u8, 0..3_usize, any::<bool>()), 1..16),
    ) {
        let mut world = World::new();
        for (number, (is_claim, size, refusals, settles)) in objects.into_iter().enumerate() {
            let (name, size) = (number.to_string(), size.to_string());
            if is_claim {
                world.add_claim(&name, json!({"resources": {"requests": {"storage": size}}}));
            } else {
                world.add_volume(&name, &size, json!({}));
            }
            world.refusals = refusals;
            if settles {
                world.settle();
            }
        }
        world.settle();
        let size = |volume: &Value| amount(&volume["spec"]["capacity"]["storage"]);
        let volumes = || world.all(Kind::PersistentVolume).map(|(_, volume)| volume);
        let largest_free = volumes().filter(|it| it["status"]["phase"] == "Available").map(size).max();
        let mut bound = 0;
        for (name, claim) in world.all(Kind::PersistentVolumeClaim) {
            let wanted = amount(&claim["spec"]["resources"]["requests"]["storage"]);
            match world.volume_of(name) {
                Some(volume) => prop_assert!(size(world.get(Kind::PersistentVolume, volume)) >= wanted),
                None => prop_assert!(largest_free < Some(wanted) && claim["spec"]["volumeName"].is_null()),
            }
            bound += usize::from(world.volume_of(name).is_some());
        }
        prop_assert_eq!(volumes().filter(|it| it["status"]["phase"] != "Available").count(), bound);
    }
}
