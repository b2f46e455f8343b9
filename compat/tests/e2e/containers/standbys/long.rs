//! Standby copies under bad input, and under seeded faults.

#[path = "long/disks.rs"]
mod disks;
#[path = "long/network.rs"]
mod network;
#[path = "long/seeded.rs"]
mod seeded;

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Role, Runtime};
use nix::sys::signal::Signal;

use super::application::{Application, Kind};
use super::{NODE_1, NODE_2};
use crate::containers::newest_copy::{advice, follow, restore_server, save_server};

/// The application, with a current standby on the second node.
fn with_standby(cluster: &Cluster) -> Result<Application<'_>> {
    let app = Application::start(cluster, Kind::Files)?;
    app.annotate("litek8s.dev/standby=node-2")?;
    ensure!(app.await_standby()? == NODE_2);
    Ok(app)
}

/// The snapshot has the volumes on the node that keeps the standby by now.
#[tokio::test]
async fn a_restored_server_neither_starts_nor_copies_the_older_data() -> Result<()> {
    let cluster = Cluster::with_pods("standbyold", 2, Runtime::Auto, &["busybox"]).await?;
    let app = with_standby(&cluster)?;
    save_server(&cluster)?;
    app.move_to(&NODE_2)?;
    ensure!(app.await_standby()? == NODE_1);

    restore_server(&cluster)?;
    cluster.lab.revive().await?;
    for _ in ["first", "second"] {
        follow(&cluster, &advice(&cluster, "NewerCopy")?)?;
    }
    app.await_all_rows_on(&NODE_2)?;
    app.annotate("litek8s.dev/standby=true")?;
    ensure!(app.await_standby()? == NODE_1);
    app.move_to(&NODE_1)?;
    cluster.passed()
}

/// By default, the kernel queues 16,384 notifications.
#[tokio::test]
async fn changes_whose_notifications_were_lost_reach_the_standby() -> Result<()> {
    files_reach_the_standby("standbylost", 20_000).await
}

#[tokio::test]
async fn a_million_files_reach_the_standby() -> Result<()> {
    files_reach_the_standby("standbymany", 1_000_000).await
}

/// Creates the files in watched directories, while the agent reads no notification.
async fn files_reach_the_standby(name: &str, count: usize) -> Result<()> {
    const DIRECTORIES: usize = 1000;
    let cluster = Cluster::with_pods(name, 2, Runtime::Auto, &["busybox"]).await?;
    let app = with_standby(&cluster)?;
    app.shell(&format!("cd /first; mkdir $(seq 0 {})", DIRECTORIES - 1))?;
    app.await_standby()?;
    let directory =
        cluster.api().value(&["pv"], r#"{.items[?(@.spec.claimRef.name=="first")].spec.local.path}"#)?;

    cluster.lab.signal(Role::Agent, &NODE_1, Signal::SIGSTOP)?;
    for number in 0..count {
        fs::File::create(format!("{directory}/{}/file-{number}", number % DIRECTORIES))?;
    }
    cluster.lab.signal(Role::Agent, &NODE_1, Signal::SIGCONT)?;
    within(Duration::from_secs(1800), "the copy", || app.await_standby())?;
    app.move_to(&NODE_2)?;
    let found = app.shell("find /first -name 'file-*' | wc -l")?;
    ensure!(found.trim() == count.to_string(), "{found}");
    cluster.passed()
}
