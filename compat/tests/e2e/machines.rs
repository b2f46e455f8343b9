//! Misconfigured machines in a mesh: links that drop large packets, a cloned key, a wrong declared address, a network
//! device that belongs to another program.

use std::process::Command;

use anyhow::{Result, ensure};
use litek8s_compat::{Background, within};
use litek8s_lab::{Layout, Member, Role, RunningPod};

use super::homes::{GUARD, KEY, Mesh, pod};

/// An MTU black hole: a link with a slightly smaller MTU than Ethernet's, as with PPPoE and providers' tunnels, that
/// drops larger packets without an ICMP error.
const HOLE: &str = "table inet hole { chain arriving { type filter hook prerouting priority -400;
    udp dport 51820 meta length > 1440 drop; }; }";
/// An address on the nodes' network that no machine has.
const NOBODYS: &str = "192.0.2.77";

/// Starts the agent of a node on another port, with a declared endpoint that leads nowhere.
fn start_misinformed(mesh: &Mesh, node: &Member) -> Result<Background> {
    let lab = &mesh.cluster.lab;
    let (state, topology) = (lab.state_dir(node), lab.topology());
    let addresses: Vec<String> = topology.reached_at(node).iter().map(ToString::to_string).collect();
    let server = format!("https://{}:6443", topology.reached_at(&Member::Server)[0]);
    let line = [
        &mesh.cluster.program().display().to_string(),
        "agent",
        "--runtime=none",
        "--join",
        &server,
        "--token-file",
        &state.join("../../server/agent-token").display().to_string(),
        "--node-name",
        &node.to_string(),
        "--node-ip",
        &addresses.join(","),
        "--node-external-ip",
        NOBODYS,
        "--wireguard-port",
        "51821",
        "--state-dir",
        &state.display().to_string(),
    ];
    mesh.cluster.start(node, &line)
}

#[tokio::test]
async fn what_is_wrong_with_a_machine_or_its_network_concerns_no_other_pair() -> Result<()> {
    let [one, two, three] = [1, 2, 3].map(Member::Node);
    let nodes = [&one, &two, &three];
    let mesh = Mesh::up("meshodd", Layout::lan(3), &[one.clone(), two.clone()]).await?;
    for (from, to) in [(&one, &two), (&two, &three), (&three, &one)] {
        mesh.goes(from, to, "direct")?;
    }
    let pulse = mesh.pulse(&one, &two)?;

    // M25: pods that are created and deleted do not change what nodes report about paths.
    let paths = || -> Result<Vec<_>> {
        let both = nodes.iter().flat_map(|node| ["peers", "routes"].map(|what| mesh.says(node, what)));
        both.collect()
    };
    let before = paths()?;
    for number in 0..3 {
        let passer = RunningPod::start(&mesh.cluster.lab, &two, &format!("passer-{number}"))?;
        let url = format!("http://{}/", passer.address);
        within(GUARD, "a new pod", || mesh.cluster.ask(&pod(&one), &url, None))?;
    }
    ensure!(paths()? == before, "{before:?} {:?}", paths()?);

    // The path stays in use with smaller packets although the link drops large ones.
    for node in nodes {
        mesh.cluster.run(node, &["nft", HOLE])?;
    }
    within(GUARD, "routes with a smaller MTU", || {
        // An idle path is probed with the full size only every two minutes.
        for (from, to) in nodes.iter().flat_map(|from| nodes.map(|to| (*from, to))).filter(|(a, b)| a != b) {
            mesh.send_large_packet(from, to)?;
        }
        for node in nodes {
            let found = mesh.cluster.run(node, &["ip", "route", "show", "dev", "litek8s-wg"])?;
            ensure!(found.matches("mtu 1360").count() == nodes.len() - 1, "{node}: {found}");
        }
        Ok(())
    })?;
    mesh.goes(&one, &two, "direct")?;
    pulse.lives()?;
    for node in nodes {
        mesh.cluster.run(node, &["nft", "delete", "table", "inet", "hole"])?;
    }

    // M19: a machine that was cloned with its key is refused and sends nothing until it has a key of its own.
    let key = |node: &Member| mesh.cluster.lab.state_dir(node).join(KEY);
    mesh.cluster.lab.kill(Role::Agent, &three)?;
    mesh.cluster.kubectl.ok(&["delete", "node", "node-3"])?;
    mesh.cluster.let_rejoin(&three)?;
    std::fs::copy(key(&one), key(&three))?;
    mesh.dev(&["start", "node-3"])?;
    mesh.is(&three, "litek8s.dev/MeshConflict", "True", "SameWireGuardKey")?;
    mesh.is(&three, "NetworkUnavailable", "True", "")?;
    within(GUARD, "the doctor to name the clone", || {
        let mut doctor = Command::new(mesh.cluster.program());
        let output = doctor
            .args(["doctor", "--no-probes"])
            .env("KUBECONFIG", mesh.cluster.lab.kubeconfig())
            .output()?;
        let text = String::from_utf8(output.stdout)?;
        ensure!(!output.status.success() && text.contains("error    Node node-3: MeshConflict"), "{text}");
        Ok(())
    })?;
    let seen = mesh.says(&two, "peers")?;
    let endpoint = seen["node-1"]["endpoint"].as_str().unwrap_or_default();
    ensure!(["192.0.2.1:51820", "[2001:db8:192::1]:51820"].contains(&endpoint), "{seen}");
    pulse.lives()?;
    mesh.goes(&one, &two, "direct")?;
    mesh.cluster.lab.kill(Role::Agent, &three)?;
    std::fs::remove_file(key(&three))?;
    mesh.dev(&["start", "node-3"])?;
    mesh.is(&three, "litek8s.dev/MeshConflict", "False", "NoConflict")?;
    mesh.is(&three, "NetworkUnavailable", "False", "")?;
    mesh.goes(&one, &three, "direct")?;

    // Another program's device has the mesh's device name, and is removed later.
    let take = "for one in $(ip netns pids $0); do
            tr '\\0' ' ' < /proc/$one/cmdline | grep -q ' tunnel ' && kill -9 $one; done
        for try in $(seq 100); do
            ip -n $0 link del litek8s-wg; ip -n $0 link add litek8s-wg type bridge && exit; done 2>/dev/null; exit 1";
    let netns = mesh.cluster.lab.topology().namespace(&three);
    ensure!(Command::new("sh").args(["-c", take, &netns]).status()?.success());
    mesh.is(&three, "NetworkUnavailable", "True", "")?;
    mesh.cluster.run(&three, &["ip", "link", "del", "litek8s-wg"])?;
    mesh.is(&three, "NetworkUnavailable", "False", "")?;
    mesh.goes(&one, &three, "direct")?;

    // M26: two machines that know only wrong declared endpoints of each other connect nevertheless.
    mesh.switch_off(&one)?;
    mesh.switch_off(&two)?;
    let _agents = [start_misinformed(&mesh, &one)?, start_misinformed(&mesh, &two)?];
    within(GUARD, "the wrong address", || {
        let offered = mesh.says(&one, "endpoint")?.to_string();
        ensure!(offered.contains(&format!("{NOBODYS}:51821")), "{offered}");
        Ok(())
    })?;
    mesh.all_ask()?;
    mesh.goes(&one, &two, "direct")?;
    pulse.lives()?;
    mesh.cluster.passed()
}
