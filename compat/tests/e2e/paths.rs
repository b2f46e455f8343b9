//! Each kind of path in the mesh, and the way back to a better one.

#[path = "paths/devices.rs"]
mod devices;
#[path = "paths/routing_rules.rs"]
mod routing_rules;
#[path = "paths/tls.rs"]
mod tls;
#[path = "paths/trusted_lan.rs"]
mod trusted_lan;

use std::process::Command;

use anyhow::{Result, ensure};
use litek8s_compat::within;
use litek8s_lab::{Home, Layout, Member};

use super::homes::{GUARD, Mesh};

const ONE: Member = Member::Node(1);
const TWO: Member = Member::Node(2);
const HOME: Member = Member::Home(1);

/// Two nodes in one home, and the server elsewhere.
async fn neighbours(name: &str) -> Result<Mesh> {
    let layout = Layout { homes: vec![Home { nodes: 2, ..Home::default() }], ..Layout::homes() };
    Mesh::up(name, layout, &[ONE, TWO]).await
}

/// Waits until both nodes report a working path of this kind to each other.
fn has_kind(mesh: &Mesh, one: &Member, other: &Member, kind: &str) -> Result<()> {
    within(GUARD, kind, || {
        for (from, to) in [(one, other.to_string()), (other, one.to_string())] {
            let (paths, peers) = (mesh.says(from, "paths")?, mesh.says(from, "peers")?);
            ensure!(
                paths["peers"][&to]["kind"] == kind && peers[&to]["state"] == "direct",
                "{from}: {paths}; {peers}"
            );
        }
        Ok(())
    })
}

/// Waits until a subcommand prints these words.
fn prints(mesh: &Mesh, subcommand: &str, words: &str) -> Result<()> {
    within(GUARD, words, || {
        let mut command = Command::new(mesh.cluster.program());
        let output = command.arg(subcommand).env("KUBECONFIG", mesh.cluster.lab.kubeconfig()).output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(words), "{text}");
        Ok(())
    })
}

#[tokio::test]
async fn neighbours_return_from_their_router_to_the_lan() -> Result<()> {
    let mesh = neighbours("pathhairpin").await?;
    let cluster = &mesh.cluster;
    let loop_back = "table ip loop {
        chain inward { type nat hook prerouting priority -110; ip daddr 192.0.2.101 udp dport 51820 dnat to 10.99.0.2; }
        chain back { type nat hook postrouting priority 90; iifname eth1 oifname eth1 snat to 192.0.2.101; }
    }";
    cluster.run(&HOME, &["nft", loop_back])?;
    cluster.run(&HOME, &["conntrack", "-F"])?;
    has_kind(&mesh, &ONE, &TWO, "lan")?;
    let pulse = mesh.pulse(&ONE, &TWO)?;
    let apart = "table ip apart {
        chain in { type filter hook prerouting priority -400; ip saddr 10.99.0.3 drop; }
        chain out { type filter hook postrouting priority 400; ip daddr 10.99.0.3 drop; }
    }";
    cluster.run(&ONE, &["nft", apart])?;
    has_kind(&mesh, &ONE, &TWO, "hairpin")?;
    prints(&mesh, "tree", "to node-2, WireGuard through their router")?;
    cluster.run(&ONE, &["nft", "delete table ip apart"])?;
    has_kind(&mesh, &ONE, &TWO, "lan")?;
    has_kind(&mesh, &ONE, &Member::Server, "udp")?;
    pulse.lives()?;
    cluster.passed()
}
