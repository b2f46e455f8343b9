//! Volumes go from pod to pod and from node to node while a seed decides which calls fail, and what is killed when.

use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_lab::{Member, Role};

use super::cluster::CsiCluster;
use super::objects::{claim, writer};
use super::{NODE_1, NODE_2};
use crate::soak::Random;

/// Name, class and access mode.
const CLAIMS: [(&str, &str, &str); 4] = [
    ("first", "ext4", "ReadWriteOnce"),
    ("second", "ext4", "ReadWriteOnce"),
    ("single", "ext4", "ReadWriteOncePod"),
    ("many", "directory", "ReadWriteMany"),
];

async fn run(name: &str, rounds: u64) -> Result<()> {
    let seed = litek8s_compat::seed("LITEK8S_CSI_SEED", 1)?;
    println!("LITEK8S_CSI_SEED={seed}");
    let csi = CsiCluster::start(name, &[]).await?;
    csi.finish(replace_pods(&csi, seed, rounds).await)
}

async fn replace_pods(csi: &CsiCluster, seed: u64, rounds: u64) -> Result<()> {
    let mut random = Random(seed);
    csi.driver.inject_seeded(seed)?;
    csi.create(&CLAIMS.map(|(name, class, mode)| claim(name, class, mode)))?;
    for round in 1..=rounds {
        let pod = |claim: &str| format!("{claim}-{round}");
        let mut node = || if random.below(2) == 0 { NODE_1 } else { NODE_2 };
        let pods = CLAIMS.map(|(claim, ..)| writer(&pod(claim), &node(), claim));
        csi.delete(&["--all", &format!("--force={}", random.below(3) == 0)])?;
        csi.create(&pods)?;
        tokio::time::sleep(Duration::from_millis(random.below(1500))).await;
        println!("round {round}: {}", interrupt(csi, &mut random).await?);
        for (claim, ..) in CLAIMS {
            csi.driver.wait(&format!("{} to have the files of all rounds", pod(claim)), || {
                let files = csi.cluster.pod(&pod(claim)).shell(&format!("cat /{claim}/pods/*"))?;
                ensure!(u64::try_from(files.lines().count())? == round, "{files}");
                Ok(())
            })?;
        }
    }
    ensure!(csi.driver.records()?.iter().any(|it| it.outcome != "ok"), "no fault was injected");
    csi.remove_all()
}

async fn interrupt(csi: &CsiCluster, random: &mut Random) -> Result<&'static str> {
    let lab = &csi.cluster.lab;
    match random.below(5) {
        0 => {
            lab.kill(Role::Agent, &NODE_2)?;
            lab.start(&NODE_2).await.map(|()| "the agent is killed")
        }
        1 => lab.reboot(&NODE_2).await.map(|()| "the node is reset"),
        2 => {
            lab.kill(Role::Apiserver, &Member::Server)?;
            lab.revive_server().await.map(|()| "the server is killed")
        }
        3 => {
            csi.delete(&["-nkube-system", "--selector=app=loop-csi-node"]).map(|()| "the driver is replaced")
        }
        _ => Ok("only calls fail"),
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn no_file_is_lost_in_many_rounds() -> Result<()> {
        run("csiseededlong", std::env::var("LITEK8S_CSI_ROUNDS").map_or(Ok(60), |text| text.parse())?).await
    }

    #[tokio::test]
    async fn no_file_is_lost() -> Result<()> {
        run("csiseeded", 2).await
    }
}
