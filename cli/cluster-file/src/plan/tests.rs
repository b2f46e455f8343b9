//! Plans for clusters in each state, with the installer's arguments for their steps.

use std::path::Path;

use super::*;
use crate::arguments::{arguments, former_settings, unfinished_record};
use crate::facts::{RegistriesFile, Service};
use crate::release::sha256;
use crate::state::Node;

/// The machines are `a`, `b`, `c` …, at 10.0.0.1, 10.0.0.2 …
struct World {
    file: ClusterFile,
    release: Release,
    facts: Vec<Option<Facts>>,
    addresses: Vec<String>,
    paths: Paths,
    registries: Option<&'static str>,
    state: Option<State>,
    has_recovery_file: bool,
}

/// Each entry is a role, and optionally further keys.
fn file(entries: &[&str]) -> ClusterFile {
    let entry = |(entry, name): (&&str, char)| format!("{{name: {name}, ssh: {name}, role: {entry}}}");
    let machines: Vec<String> = entries.iter().zip('a'..).map(entry).collect();
    ClusterFile::parse(&format!("{{name: x, release: y, machines: [{}]}}", machines.join(",")), Path::new(""))
        .unwrap()
}

fn release(version: &str) -> Release {
    let line = |name: &str| {
        format!("{}  litek8s-{version}-linux-{name}.tar.gz\n", sha256((version.to_owned() + name).as_bytes()))
    };
    Release::parse("", &(line("amd64") + &line("arm64"))).unwrap()
}

fn empty() -> Option<Facts> {
    Some(Facts { architecture: "amd64", ..Facts::default() })
}

impl World {
    fn empty(entries: &[&str]) -> Self {
        Self {
            file: file(entries),
            release: release("0.4.0"),
            facts: vec![empty(); 5],
            addresses: (1..=5).map(|number| format!("10.0.0.{number}")).collect(),
            paths: Paths::default(),
            registries: None,
            state: None,
            has_recovery_file: false,
        }
    }

    /// As an earlier run has left it. `a` is the leader.
    fn installed(entries: &[&str]) -> Self {
        let (mut world, mut state) = (Self::empty(entries), State::default());
        for (index, machine) in world.file.machines.iter().enumerate() {
            let mut service =
                Service { is_active: true, flags: machine.settings.clone(), ..Service::default() };
            if machine.role.votes() {
                let role = if index == 0 {
                    "leader"
                } else if machine.role == Role::Server {
                    "voter"
                } else {
                    "witness"
                };
                let member = Member {
                    name: machine.name.clone(),
                    role: role.into(),
                    live: true,
                    critical: Some(world.file.voters() < 3),
                    witness: machine.role == Role::Witness,
                };
                state.members.insert(machine.name.clone(), member);
            }
            if world.file.voters() > 1 {
                service.flags.insert("cluster-init".into(), vec!["true".into()]);
            }
            if machine.is_node() {
                let (labels, managed_labels) =
                    (machine.labels.clone(), machine.labels.keys().cloned().collect());
                state.nodes.insert(
                    machine.name.clone(),
                    Node {
                        is_ready: true,
                        labels,
                        managed_labels,
                        taints: machine.taints.clone(),
                        managed_taints: machine.taints.clone(),
                        ..Node::default()
                    },
                );
            }
            let mut facts = empty().unwrap();
            facts.record = Some((world.situation().record(index, &facts), Progress::Finished));
            (facts.version, facts.name) = ("0.4.0".into(), Some(machine.name.clone()));
            (facts.services, facts.data) = ([(machine.role, service)].into(), [machine.role].into());
            world.facts[index] = Some(facts);
        }
        Self { state: Some(state), ..world }
    }

    fn editing(self, entries: &[&str]) -> Self {
        Self { file: file(entries), ..self }
    }

    fn facts(&mut self, index: usize) -> &mut Facts {
        self.facts[index].as_mut().unwrap()
    }

    fn situation(&self) -> Situation<'_> {
        let Self { file, release, facts, addresses, paths, registries, state, has_recovery_file } = self;
        Situation {
            file,
            release,
            facts,
            addresses,
            paths,
            registries: *registries,
            state: state.as_ref(),
            has_recovery_file: *has_recovery_file,
            allows_downgrade: false,
        }
    }

    fn plan(&self) -> Plan {
        Plan::new(&self.situation()).unwrap().unwrap()
    }

    fn steps(&self) -> Vec<String> {
        self.plan().steps(&self.situation())
    }

    fn refusal(&self) -> String {
        format!("{:#}", Plan::new(&self.situation()).unwrap_err())
    }

    fn arguments(&self) -> Vec<String> {
        let of = |it: &Install| {
            arguments(&self.situation(), it, self.facts[it.machine].as_ref().unwrap(), 0).join(" ")
        };
        self.plan()
            .installs()
            .map(|install| of(install).replace("/run/litek8s-cluster/secret-", ""))
            .collect()
    }
}

#[test]
fn a_new_cluster_gets_its_servers_one_at_a_time_and_its_agents_together() {
    let mut world = World::empty(&["server", "agent", "witness", "server", "agent"]);
    world.facts(4).architecture = "arm64";
    let plan = world.plan();
    assert_eq!([plan.start.len(), plan.in_turn.len(), plan.together.len()], [1, 2, 2]);
    assert_eq!(
        world.arguments(),
        [
            "server --cluster-init --node-name=a --tls-san=10.0.0.1",
            "server --node-name=d --server=https://10.0.0.1:6443 --tls-san=10.0.0.4 --token-file=token",
            "witness --node-name=c --server=https://10.0.0.1:6443 --token-file=token",
            "agent --node-name=b --server=https://10.0.0.1:6443 --token-file=token",
            "agent --node-name=e --server=https://10.0.0.1:6443 --token-file=token",
        ]
    );
    let archive =
        |index: usize| world.situation().record(index, world.facts[index].as_ref().unwrap()).archive;
    assert_eq!([archive(1), archive(4)], [sha256(b"0.4.0amd64"), sha256(b"0.4.0arm64")]);
}

#[test]
fn a_cluster_that_matches_needs_nothing() {
    let world =
        World::installed(&["server, settings: {max-pods: 9}", "server", "witness", "agent, labels: {a: b}"]);
    assert!(world.plan().is_empty() && world.plan().warnings.is_empty(), "{:?}", world.plan());
}

#[test]
fn an_upgrade_takes_a_snapshot_and_leaves_the_leader_and_the_agents_for_last() {
    let mut world = World::installed(&["server", "agent", "server", "server", "agent"]);
    (world.release, world.facts[4]) = (release("0.5.0"), None);
    let upgrade = |name| format!("{name}: upgrade from 0.4.0 to 0.5.0");
    let expected =
        ["take a snapshot of the cluster".to_owned(), upgrade('c'), upgrade('d'), upgrade('a'), upgrade('b')];
    assert_eq!(world.steps(), expected);
    assert!(world.plan().together.is_empty());

    // The repeated run begins where the first one failed, and keeps the snapshot.
    world.facts(3).version = "0.5.0".into();
    world.facts(3).record.as_mut().unwrap().1 = Progress::Unfinished;
    assert!(world.steps()[0].starts_with("d: finish what an earlier run began"), "{:?}", world.steps());
    world.release = release("0.4.0");
    assert!(world.refusal().contains("d runs 0.5.0") && world.refusal().contains("--allow-downgrade"));
}

#[test]
fn several_machines_cannot_skip_0_4_0() {
    let mut world = World { release: release("0.5.0"), ..World::installed(&["server", "agent"]) };
    world.facts(1).version = "0.3.0".into();
    let refusal = world.refusal();
    assert!(
        refusal
            .contains("skip release 0.4.0 on the way to 0.5.0: b runs 0.3.0. First set `release` to 0.4.0"),
        "{refusal}"
    );

    // Also while the API is down, and for a pre-release.
    let state = world.state.take();
    world.release = release("0.5.0-rc1");
    assert!(world.refusal().contains("b runs 0.3.0"));

    (world.state, world.release) = (state, release("0.4.0"));
    assert_eq!(world.steps(), ["b: upgrade from 0.3.0 to 0.4.0"]);
}

#[test]
fn a_machine_that_is_unreachable_or_not_in_the_file_cannot_be_left_before_0_4_0() {
    let mut world = World { release: release("0.5.0"), ..World::installed(&["server", "agent"]) };
    world.state.as_mut().unwrap().nodes.get_mut("b").unwrap().version = "v1.37.0+0.3.0-litek8s".into();
    assert!(world.steps().contains(&"b: upgrade from 0.4.0 to 0.5.0".to_owned()), "the machine knows better");
    world.facts[1] = None;
    assert!(world.refusal().contains("b runs 0.3.0"));
    assert!(world.editing(&["server"]).refusal().contains("b runs 0.3.0"));
}

#[test]
fn a_downgrade_cannot_skip_0_4_0_either() {
    let mut world = World { release: release("0.3.0"), ..World::installed(&["server", "agent"]) };
    world.facts(0).version = "0.5.0".into();
    let refusal = Plan::new(&Situation { allows_downgrade: true, ..world.situation() }).unwrap_err();
    assert!(refusal.to_string().contains("on the way to 0.3.0: a runs 0.5.0."), "{refusal}");
}

#[test]
fn a_single_machine_may_skip_0_4_0() {
    let mut world = World { release: release("0.5.0"), ..World::installed(&["server"]) };
    world.facts(0).version = "0.3.0".into();
    assert_eq!(world.steps(), ["take a snapshot of the cluster", "a: upgrade from 0.3.0 to 0.5.0"]);
}

#[test]
fn a_downgrade_begins_with_the_agents() {
    let world = World { release: release("0.3.0"), ..World::installed(&["server", "agent"]) };
    let situation = Situation { allows_downgrade: true, ..world.situation() };
    let steps = Plan::new(&situation).unwrap().unwrap().steps(&situation);
    assert_eq!(steps, ["b: downgrade from 0.4.0 to 0.3.0", "a: downgrade from 0.4.0 to 0.3.0"]);
}

#[test]
fn a_setting_that_leaves_the_file_leaves_the_machine() {
    let before = [
        "server, settings: {listen: '10.0.0.1:6443', max-pods: 9}",
        "agent, labels: {a: b}, skipChecks: [clock]",
    ];
    let mut world =
        World::installed(&before).editing(&["server, settings: {dns: false}", "agent, labels: {c: d}"]);
    let steps = [
        "a: set dns to false; unset listen; unset max-pods",
        "b: change the checks that are skipped",
        "b: label it c=d; remove its label a",
    ];
    assert_eq!(world.steps(), steps);
    let expected = [
        "server --listen=0.0.0.0:6443 --unset=max-pods --dns=false --tls-san=10.0.0.1",
        "agent --unset=skip-check",
    ];
    assert_eq!(world.arguments(), expected);

    // The same after a failed attempt, whichever flags that left in the unit.
    for install in world.plan().in_turn {
        let facts = world.facts(install.machine).clone();
        let record = unfinished_record(&world.situation().record(install.machine, &facts), &install, &facts);
        world.facts(install.machine).record = Some((record, Progress::Unfinished));
    }
    assert_eq!(world.arguments(), expected);
}

#[test]
fn an_adopted_cluster_keeps_its_port_and_names_as_it_grows() {
    let mut world = World::installed(&["server"]).editing(&["server", "server", "server"]);
    world.facts(0).record = None;
    let config = [("tls-san", "k8s.example.org"), ("listen", "0.0.0.0:7443")];
    world.facts(0).services.get_mut(&Role::Server).unwrap().config =
        config.map(|(key, value)| (key.into(), vec![value.into()])).into();
    assert_eq!(
        world.steps()[0],
        "a: let other servers join it; adopt this installation, and keep its other settings"
    );
    assert_eq!(
        world.arguments()[..2],
        [
            "server --cluster-init --tls-san=k8s.example.org --tls-san=10.0.0.1",
            "server --listen=0.0.0.0:7443 --node-name=b --server=https://10.0.0.1:7443 --tls-san=10.0.0.2 --token-file=token",
        ]
    );
}

#[test]
fn a_new_server_joins_and_agents_learn_of_it_before_an_old_one_leaves() {
    let world = World::installed(&["server", "server", "agent", "agent"])
        .editing(&["agent", "server", "agent", "server"]);
    let steps = [
        "d: change it from an agent to a server",
        "c: reach the API at https://10.0.0.2:6443",
        "a: change it from a server to an agent",
    ];
    assert_eq!(world.steps(), steps);
    assert_eq!(Vec::from_iter(world.plan().in_turn.iter().map(|it| it.leaves_quorum)), [false, false, true]);
    assert!(
        World::installed(&["server", "agent"])
            .editing(&["agent", "server"])
            .refusal()
            .contains("both the old and the new")
    );
}

#[test]
fn a_machine_that_the_file_omits_is_left_alone() {
    let plan = World::installed(&["server", "agent"]).editing(&["server"]).plan();
    assert!(plan.is_empty() && plan.warnings[0].contains("cluster remove b"), "{plan:?}");
}

#[test]
fn a_rebuild_leaves_out_servers_only_if_they_could_not_run_the_cluster() {
    let mut world = World { has_recovery_file: true, ..World::empty(&["server", "server", "server"]) };
    world.facts[0] = None;
    let plan = world.plan();
    assert_eq!((plan.start[0].machine, plan.start[0].kind), (1, Kind::Restore));
    assert!(plan.confirms && plan.warnings[0].contains("the server a"), "{plan:?}");
    world.facts[1] = None;
    assert!(world.refusal().contains("the server a is unreachable"));
}

#[test]
fn no_second_cluster_is_created_beside_one_that_may_exist() {
    let mut world = World::empty(&["server", "server"]);
    world.facts[1] = None;
    assert!(world.refusal().contains("the server b is unreachable"));
    let mut world = World::installed(&["server", "agent"]);
    (world.facts[0], world.state) = (empty(), None);
    assert!(
        world.refusal().contains("belong to a cluster: b") && world.refusal().contains("--recovery-file")
    );
}

#[test]
fn a_rebuild_restores_one_server_and_leaves_surviving_agents_running() {
    let mut world = World::installed(&["server", "server", "witness", "agent", "agent"]);
    (world.facts[0], world.facts[1], world.facts[4]) = (empty(), empty(), empty());
    (world.state, world.has_recovery_file) = (None, true);
    let plan = world.plan();
    let kinds: Vec<_> = plan.installs().map(|it| (it.machine, it.kind, it.has_stale_data)).collect();
    assert_eq!(
        kinds,
        [(0, Kind::Restore, false), (1, Kind::Join, false), (2, Kind::Join, true), (4, Kind::Join, false)]
    );
    assert!(plan.restores_claims && plan.confirms);
}

#[test]
fn stopped_servers_are_started_together_before_anything_is_decided() {
    let mut world = World::installed(&["server", "server", "server", "agent"]);
    world.state = None;
    assert!(Plan::new(&world.situation()).unwrap().is_none());
    for index in [0, 2] {
        world.facts(index).services.get_mut(&Role::Server).unwrap().is_active = false;
    }
    let plan = world.plan();
    assert!(plan.only_starts() && plan.start.len() == 2 && plan.installs().count() == 2, "{plan:?}");
}

#[test]
fn a_public_address_that_is_on_no_interface_is_announced() {
    let mut world = World::empty(&["server"]);
    world.addresses[0] = "203.0.113.5".into();
    world.facts(0).addresses = vec!["203.0.113.5".into()];
    assert!(!world.arguments()[0].contains("node-external-ip"));
    world.facts(0).addresses = vec!["172.31.0.9".into()];
    assert!(world.arguments()[0].contains("--node-external-ip=203.0.113.5"));
    assert!(world.steps()[0].contains("use 203.0.113.5"));
}

#[test]
fn a_taint_reaches_a_new_node_by_its_flag_and_an_existing_one_through_the_api() {
    let tainted = ["server, taints: [a=b:NoSchedule]"];
    assert!(World::empty(&tainted).arguments()[0].contains("--node-taint=a=b:NoSchedule"));
    assert!(World::installed(&tainted).plan().is_empty());
    let by_setting =
        World::installed(&["server"]).editing(&["server, settings: {node-taint: 'c:NoExecute'}"]);
    assert_eq!(by_setting.steps(), ["a: set node-taint to c:NoExecute", "a: taint it c:NoExecute"]);
    let removed = World::installed(&tainted).editing(&["server"]);
    assert_eq!(removed.steps(), ["a: unset node-taint", "a: remove its taint a=b:NoSchedule"]);
}

#[test]
fn what_the_flags_of_0_4_0_have_put_on_a_node_leaves_with_them() {
    let mut world = World::installed(&["server, settings: {node-label: a=b, node-taint: 'c:NoSchedule'}"]);
    let node = world.state.as_mut().unwrap().nodes.get_mut("a").unwrap();
    (node.managed_labels, node.managed_taints) = Default::default();
    assert_eq!(world.editing(&["server"]).steps()[1], "a: remove its label a; remove its taint c:NoSchedule");
}

#[test]
fn a_setting_leaves_under_any_name_and_with_its_role() {
    let mut world =
        World::installed(&["server", "agent, settings: {listen: ':9', max-pods: 9, manage-sysctls: false}"]);
    let flags = &mut world.facts(1).services.get_mut(&Role::Agent).unwrap().flags;
    flags.insert("metrics-listen".into(), flags["listen"].clone());
    flags.remove("listen");
    let world = world.editing(&["server", "agent"]);
    assert_eq!(world.arguments(), ["agent --unset=metrics-listen --manage-sysctls=true --unset=max-pods"]);
    let world = world.editing(&["server", "server"]);
    let facts = world.facts[1].as_ref().unwrap();
    let former = former_settings(&world.situation().record(1, facts), facts);
    assert_eq!(former, ["manage-sysctls", "--manage-sysctls=true", "max-pods", "--unset=max-pods"]);
}

#[test]
fn no_node_cannot_change_on_an_installed_server() {
    let mut world = World::installed(&["server"]).editing(&["server, settings: {no-node: true}"]);
    world
        .facts(0)
        .services
        .get_mut(&Role::Server)
        .unwrap()
        .flags
        .insert("node-dir".into(), vec!["/a".into()]);
    assert!(world.refusal().contains("a: `no-node` has no effect"));
    let world = World::installed(&["server, settings: {no-node: true}"]);
    assert!(world.plan().is_empty());
    assert!(world.editing(&["server"]).refusal().contains("does not make an installed server a node"));
}

#[test]
fn only_nodes_get_the_registries_and_only_our_file_is_removed() {
    let mut world = World::installed(&["server", "server", "witness", "agent", "agent"]);
    world.facts(0).registries = RegistriesFile::Ours("present".into());
    world.facts(1).registries = RegistriesFile::Ours("earlier".into());
    world.facts(3).registries = RegistriesFile::ByHand;
    assert_eq!(world.plan().registries, [(0, RegistriesChange::Remove), (1, RegistriesChange::Remove)]);
    world.registries = Some("present");
    let plan = world.plan();
    let expected =
        [(1, RegistriesChange::Write), (3, RegistriesChange::Replace), (4, RegistriesChange::Write)];
    assert_eq!((&plan.registries[..], plan.installs().count()), (&expected[..], 0));
}

#[test]
fn an_address_that_a_probe_has_found_stays_in_the_certificate() {
    let mut world = World::installed(&["server"]).editing(&["server", "agent"]);
    world.paths.to_servers.insert((1, 0), "192.168.56.1".into());
    world.paths.node_ips.insert(1, Ipv4Addr::new(192, 168, 56, 2));
    assert_eq!(world.steps()[0], "a: add 192.168.56.1 to its certificate");
    assert_eq!(
        world.arguments(),
        [
            "server --tls-san=10.0.0.1 --tls-san=192.168.56.1",
            "agent --node-ip=192.168.56.2 --node-name=b --server=https://192.168.56.1:6443 --token-file=token"
        ]
    );
    let record = world.situation().record(0, world.facts[0].as_ref().unwrap());
    (world.facts(0).record, world.paths) = (Some((record, Progress::Finished)), Paths::default());
    let world = world.editing(&["server"]);
    assert!(world.plan().is_empty());
    let arguments = world.editing(&["server, settings: {tls-san: k8s}"]).arguments();
    assert_eq!(arguments, ["server --tls-san=k8s --tls-san=10.0.0.1 --tls-san=192.168.56.1"]);
}
