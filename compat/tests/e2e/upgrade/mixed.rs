//! A node dies while another still runs the agent of the latest release.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually, litek8s, within};
use litek8s_lab::{Lab, LabOptions, Layout, Member, Role, Runtime};
use serde_json::{Value, json};

use crate::failures::{await_served, pods_on, service, verdict, web_on_every_node};

const OLD: Member = Member::Node(1);
const NEW: Member = Member::Node(2);
const DYING: Member = Member::Node(3);
/// Longer than the 40 s after which a silent node is no longer ready.
const OBSERVATION: Duration = Duration::from_secs(50);

#[tokio::test]
async fn a_death_beside_a_released_agent_evicts_no_healthy_pod() -> Result<()> {
    let (name, layout) = ("mixed".to_owned(), Layout::lan(3));
    let options = LabOptions { name, layout, program: litek8s()?, suite: true, disks: None };
    let lab = Lab::builder(options).runtime(Runtime::Auto).agent_program(&OLD, super::release()?.into());
    let cluster = Cluster::of(lab).await?.load(&["busybox"])?;
    let agent = cluster.lab.process(Role::Agent, &OLD)?.running.pid;
    ensure!(std::fs::read_link(format!("/proc/{agent}/exe"))? == std::fs::canonicalize(super::release()?)?);
    web_on_every_node(&cluster, "app")?;
    let address = service(&cluster, "app", "app", json!({}))?;
    let served =
        || [OLD, NEW].iter().try_for_each(|node| await_served(&cluster.lab.namespace(node)?, &address));
    served()?;
    let before = [(OLD, pods_on(&cluster, &OLD)?), (NEW, pods_on(&cluster, &NEW)?)];
    let undisturbed = |duration| {
        let begun = Instant::now();
        while begun.elapsed() < duration {
            for (node, pods) in &before {
                let (now, verdict) = (pods_on(&cluster, node)?, verdict(&cluster, node)?);
                ensure!(now.is_superset(pods), "{node} had {pods:?}, and has {now:?}");
                ensure!(verdict.is_none(), "{node} is said to be {verdict:?}");
            }
            std::thread::sleep(Duration::from_secs(1));
        }
        Ok(())
    };
    undisturbed(OBSERVATION / 5)?;

    cluster.lab.power_off(&DYING).await?;
    undisturbed(OBSERVATION)?;
    within(OBSERVATION, "the dead node's pod to be replaced", || {
        ensure!(verdict(&cluster, &DYING)?.as_deref() == Some("Dead"));
        ensure!(cluster.lab.running_pods(&OLD)?.len() + cluster.lab.running_pods(&NEW)?.len() == 3);
        Ok(())
    })?;
    served()?;

    cluster.lab.kill(Role::Agent, &OLD)?;
    cluster.lab.set_agent_program(&OLD, None)?;
    cluster.lab.start(&OLD).await?;
    cluster.await_agent(&OLD)?;
    undisturbed(OBSERVATION / 2)?;
    served()?;
    // The kernel does not change the priority of an existing chain.
    let (upgraded, new) = (base_chains(&cluster, &OLD)?, base_chains(&cluster, &NEW)?);
    // The release did not record that it turned forwarding on, so the machine may be a router until it boots. Until then its
    // pods also stay on the bridge, and are guarded there.
    let without = |chains: &BTreeSet<String>, word: &str| {
        let others = BTreeSet::from_iter(chains.iter().filter(|chain| !chain.contains(word)).cloned());
        ensure!(others.len() < chains.len(), "{chains:#?} lacks {word}");
        Ok(others)
    };
    ensure!(
        without(&upgraded, "bridge")? == without(&without(&new, "litek8s-forwarding")?, "netdev")?,
        "the upgraded node has {upgraded:#?}, a new one {new:#?}"
    );
    cluster.lab.reboot(&OLD).await?;
    eventually("the chains of a new node, after a reboot", || {
        let rebooted = base_chains(&cluster, &OLD)?;
        ensure!(rebooted == new, "the upgraded node has {rebooted:#?}, a new one {new:#?}");
        Ok(())
    })?;
    cluster.passed()
}

/// The family, table, name, hook and priority of each base chain. The chain of a pod's link is listed without its name.
fn base_chains(cluster: &Cluster, node: &Member) -> Result<BTreeSet<String>> {
    let listed: Value = serde_json::from_str(&cluster.run(node, &["nft", "--json", "list", "chains"])?)?;
    let chains = listed["nftables"].as_array().into_iter().flatten().map(|item| &item["chain"]);
    let describe = |chain: &Value| {
        let name = if chain["family"] == "netdev" { &Value::Null } else { &chain["name"] };
        format!("{} {} {name} {} {}", chain["family"], chain["table"], chain["hook"], chain["prio"])
    };
    Ok(chains.filter(|chain| chain["hook"].is_string()).map(describe).collect())
}
