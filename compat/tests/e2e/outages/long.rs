//! The soak test of homes: outages in an order that a seed gives. `make soak` sets seed and length. And a router that
//! loses its port mappings.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{seed, within};
use litek8s_lab::{Home, Layout, Member, Nat, Role};

use super::super::homes::{GUARD, Mesh, map_ports};
use super::super::soak::Random;
use super::{HOME, NODES, answers, follows, holder, home_with_vip, offers, reaches_at};

/// The number of outages, and how many of `LITEK8S_SOAK_STEPS` one of them counts for.
const OUTAGES: u64 = 10;
const STEPS_EACH: u64 = 30;
const SEED: u64 = 5;
/// The longest outage in seconds: longer than a Node's Lease.
const LONGEST: u64 = 60;

#[tokio::test]
async fn outages_leave_one_holder_and_a_direct_mesh() -> Result<()> {
    let seed = seed("LITEK8S_SOAK_SEED", SEED)?;
    let steps = std::env::var("LITEK8S_SOAK_STEPS").ok().and_then(|steps| steps.parse::<u64>().ok());
    println!("LITEK8S_SOAK_SEED={seed}");
    let ([one, two], far) = (NODES, Member::Node(3));
    let other_home = Home { nodes: 1, ..Home::default() };
    let mesh = home_with_vip("homesoak", &[other_home], &[one.clone(), two.clone(), far.clone()]).await?;
    let mut random = Random(seed);
    for step in 0..steps.map_or(OUTAGES, |steps| steps.div_ceil(STEPS_EACH)) {
        let context = || format!("outage {step} of seed {seed}");
        outage(&mesh, &mut random).await.with_context(context)?;
        holder(&mesh).and_then(|_| answers(&mesh, &HOME)).with_context(context)?;
        mesh.goes(&one, &two, "direct")
            .and_then(|()| mesh.goes(&one, &far, "direct"))
            .with_context(context)?;
        mesh.all_ask().with_context(context)?;
    }
    mesh.cluster.passed()
}

/// Both NATs defeat hole punching, so the path is direct only while the router has the mapping.
#[tokio::test]
async fn a_upnp_mapping_is_made_late_and_again_after_the_routers_restart() -> Result<()> {
    let [one, two] = &NODES;
    let homes = [Nat::Random, Nat::FullyRandom].map(|nat| Home { nodes: 1, nat, ..Home::default() });
    let mesh = Mesh::up("homeupnp", Layout { homes: homes.into(), ..Layout::homes() }, &NODES).await?;
    let is_mapped = || {
        within(GUARD, "one mapping", || {
            let rules = mesh.cluster.run(&HOME, &["nft", "list", "chain", "inet", "upnp", "mapped"])?;
            ensure!(rules.matches("dnat").count() == 1 && rules.contains("10.99.0.2:51820"), "{rules}");
            Ok(())
        })?;
        mesh.goes(one, two, "direct").and_then(|()| mesh.all_ask())
    };
    mesh.goes(one, two, "via server")?;
    let service = map_ports(&mesh.cluster, &HOME, false)?;
    is_mapped().context("the router has booted after the node")?;

    mesh.cluster.lab.router_off(&HOME).await?;
    service.terminate()?;
    mesh.cluster.run(&HOME, &["nft", "delete", "table", "inet", "upnp"])?;
    mesh.cluster.lab.router_on(&HOME).await?;
    let _service = map_ports(&mesh.cluster, &HOME, false)?;
    is_mapped().context("the router has restarted")?;

    // This router grants an expiry, so the record of a mapping without one is put in place.
    let (program, state_dir) = (mesh.cluster.program(), mesh.cluster.lab.state_dir(one));
    std::fs::write(state_dir.join("port-mapping.json"), include_str!("../../../releases/port-mapping.json"))?;
    let agent = mesh.cluster.lab.process(Role::Agent, one)?;
    mesh.cluster.lab.kill(Role::Agent, one)?;
    within(GUARD, "the agent to end", || (!agent.alive()).then_some(()).context("it runs"))?;
    mesh.cluster
        .run(one, &["sh", "-c", &format!("{program:?} agent --cleanup --state-dir {state_dir:?}")])?;
    let rules = mesh.cluster.run(&HOME, &["nft", "list", "chain", "inet", "upnp", "mapped"])?;
    ensure!(!rules.contains("dnat"), "the cleanup has left the mapping: {rules}");
    mesh.cluster.passed()
}

async fn outage(mesh: &Mesh, random: &mut Random) -> Result<()> {
    let (lab, (holder, other)) = (&mesh.cluster.lab, holder(mesh)?);
    let length = Duration::from_secs(random.below(LONGEST));
    match random.below(4) {
        0 => {
            println!("the router is off for {length:?}");
            lab.router_off(&HOME).await?;
            tokio::time::sleep(length).await;
            answers(mesh, &other)?;
            lab.router_on(&HOME).await
        }
        1 => {
            println!("the line is cut for {length:?}");
            lab.cut_line(&HOME).await?;
            tokio::time::sleep(length).await;
            answers(mesh, &HOME)?;
            lab.restore_line(&HOME).await
        }
        2 => {
            println!("the home gets a new public address");
            offers(mesh, &holder, &lab.renumber(&HOME).await?.to_string())
        }
        _ => {
            let (node, neighbour) = if random.below(2) == 0 { (holder, other) } else { (other, holder) };
            println!("{node} gets a new address");
            let new = lab.renumber(&node).await?.to_string();
            follows(mesh, &node, &new)?;
            reaches_at(mesh, &neighbour, &node, &new)
        }
    }
}
