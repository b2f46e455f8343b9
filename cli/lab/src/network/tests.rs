//! Tests the network with real packets, and `down` after every way in which a start can end. They need root.

use litek8s_dev::Progress;

use super::*;
use crate::state::{Directory, Phase, State};
use crate::{ClusterName, Layout, Runtime, Segment, down};

/// A network that is removed when dropped.
struct Built {
    topology: Topology,
}

impl Built {
    async fn new(name: &str) -> Self {
        let built = Self { topology: Topology::new(name.parse().unwrap(), Layout::lan(2)) };
        build(&built.topology).await.unwrap();
        built
    }

    /// Whether a ping is answered within ten seconds. The kernel checks a port's carrier once a second (`linkwatch`),
    /// and a bridge forwards to the port only after that.
    fn pings(&self, from: &Member, to: &str) -> bool {
        self.ping(from, &["-w10", to])
    }

    /// Whether a ping stays unanswered.
    fn is_silent(&self, from: &Member, to: &str) -> bool {
        !self.ping(from, &["-W1", to])
    }

    fn ping(&self, from: &Member, arguments: &[&str]) -> bool {
        let mut command = open(&self.topology, from).unwrap().command("ping").unwrap();
        command.args(["-n", "-c1"]).args(arguments).output().unwrap().status.success()
    }
}

impl Drop for Built {
    fn drop(&mut self) {
        down::down(self.topology.name(), &Progress::quiet()).unwrap();
        assert_eq!(namespaces(self.topology.name()), Vec::<String>::new());
    }
}

fn namespaces(name: &ClusterName) -> Vec<String> {
    let prefix = crate::topology::namespace_prefix(name);
    Netns::list().unwrap().into_iter().filter(|found| found.starts_with(&prefix)).collect()
}

#[tokio::test]
async fn members_reach_each_other_and_pods_reach_outside_through_their_node() {
    let built = Built::new("labping").await;
    let node = Member::Node(1);
    let pod = Member::Pod("web".to_owned());
    let address = add_pod(&built.topology, 1, "web", 0).await.unwrap();
    for (from, to) in [
        (&node, "192.0.2.2"),
        (&node, "192.0.2.250"),
        (&node, "192.0.2.254"),
        (&node, "198.51.100.1"),
        (&Member::Server, "192.0.2.1"),
        (&Member::Outside, "192.0.2.2"),
        (&node, &address.addr().to_string()),
        (&pod, "192.0.2.1"),
        (&node, "2001:db8:192::2"),
        (&node, "2001:db8:51::1"),
        (&Member::Outside, "2001:db8:192::2"),
        (&pod, "2001:db8:192::1"),
    ] {
        assert!(built.pings(from, to), "{from} does not reach {to}");
    }
}

#[tokio::test]
async fn a_cut_cable_passes_nothing_and_keeps_its_carrier() {
    let built = Built::new("labcut").await;
    let node = Member::Node(1);
    let cable = Cable { member: node.clone(), segment: Segment::Lan };
    let carrier = async || {
        Links::open(&open(&built.topology, &node).unwrap()).unwrap().get("eth0").await.unwrap().carrier
    };
    assert!(built.pings(&node, "192.0.2.2"));
    cut(&built.topology, &cable).await.unwrap();
    assert!(built.is_silent(&node, "192.0.2.2"));
    assert!(carrier().await);
    heal(&built.topology, &cable).await.unwrap();
    assert!(built.pings(&node, "192.0.2.2"));
    set_carrier(&built.topology, &cable, false).await.unwrap();
    assert!(!carrier().await);
    set_carrier(&built.topology, &cable, true).await.unwrap();
    assert!(built.pings(&node, "192.0.2.2"));
}

#[tokio::test]
async fn a_router_answers_for_its_inner_address_only_at_home() {
    let built = Built { topology: Topology::new("labarp".parse().unwrap(), Layout::homes()) };
    build(&built.topology).await.unwrap();
    assert!(built.pings(&Member::Node(1), "10.99.0.1"));
    assert!(built.pings(&Member::Node(1), "192.0.2.250"));
    let server = open(&built.topology, &Member::Server).unwrap();
    Links::open(&server).unwrap().add_route("10.99.0.0/24".parse().unwrap(), None, "eth0").await.unwrap();
    assert!(built.is_silent(&Member::Server, "10.99.0.1"));
    let entry = server.command("ip").unwrap().args(["neighbour", "show", "10.99.0.1"]).output().unwrap();
    let entry = String::from_utf8_lossy(&entry.stdout);
    assert!(entry.contains("10.99.0.1") && !entry.contains("lladdr"), "{entry}");
}

#[tokio::test]
async fn down_ends_processes_nobody_wrote_down() {
    let built = Built::new("labstray").await;
    let mut child = open(&built.topology, &Member::Node(2))
        .unwrap()
        .command("sleep")
        .unwrap()
        .arg("600")
        .spawn()
        .unwrap();
    down::down(built.topology.name(), &Progress::quiet()).unwrap();
    assert!(!child.wait().unwrap().success());
}

#[test]
fn down_cleans_a_cluster_whose_state_does_not_read() {
    let name: ClusterName = "labbroken".parse().unwrap();
    let directory = Directory::of(&name);
    directory.create().unwrap();
    std::fs::write(directory.path().join("state.json"), "{").unwrap();
    Netns::create("litek8s-labbroken-lan").unwrap();
    let error = down::down(&name, &Progress::quiet()).unwrap_err();
    assert!(format!("{error:#}").contains("failed to parse"), "{error:#}");
    assert!(!directory.path().exists());
    assert_eq!(namespaces(&name), Vec::<String>::new());
}

#[test]
fn down_removes_the_copied_kubeconfig_only_while_it_is_ours() {
    let temporary = tempfile::tempdir().unwrap();
    for (name, content, stays) in [("labcopyone", "ours", false), ("labcopytwo", "another", true)] {
        let name: ClusterName = name.parse().unwrap();
        let copy = temporary.path().join(name.as_str());
        let directory = Directory::of(&name);
        directory.create().unwrap();
        std::fs::write(directory.kubeconfig(), "ours").unwrap();
        std::fs::write(&copy, content).unwrap();
        let state = State {
            name: name.clone(),
            layout: Layout::lan(1),
            suite: true,
            runtime: Runtime::None,
            private_registry: None,
            agent_programs: Default::default(),
            lossy_disks: false,
            sites: false,
            naming: Default::default(),
            setup: Default::default(),
            reach: Default::default(),
            api_vip: Default::default(),
            off: Default::default(),
            paused: Default::default(),
            egress: false,
            slirp: None,
            proxy: None,
            publisher: None,
            phase: Phase::Up,
            port: 0,
            kubeconfig_copy: Some(copy.clone()),
            processes: Vec::new(),
            build: String::new(),
        };
        directory.save(&state).unwrap();
        down::down(&name, &Progress::quiet()).unwrap();
        assert_eq!(copy.exists(), stays, "{name}");
        assert!(!Path::new("/run/litek8s/dev").join(name.as_str()).exists());
    }
}
