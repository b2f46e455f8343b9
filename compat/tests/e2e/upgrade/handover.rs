//! VIPs move between this build and the latest release.

use std::time::Duration;

use anyhow::{Context, Result};
use litek8s_compat::{Cluster, litek8s};
use litek8s_lab::{Lab, LabOptions, Layout};

use crate::open_connections::application::{Application, NODES};

#[tokio::test]
async fn a_vip_has_one_holder_with_an_old_agent_on_either_side_of_its_move() -> Result<()> {
    let [_, new, old] = &NODES;
    let (name, layout) = ("vipmixed3".to_owned(), Layout::lan(3));
    let options = LabOptions { name, layout, program: litek8s()?, suite: true, disks: None };
    let builder = Lab::builder(options).agent_program(old, super::release()?.into());
    let mut app = Application::on(Cluster::of(builder).await?)?;
    app.move_to(old)?;
    for (from, to) in [(old, new), (new, old)] {
        app.connect()?;
        app.move_to(to).with_context(|| format!("a planned move to {to}"))?;
        // Longer than this build waits for a former holder whose reports it does not understand.
        app.stays_only_holder(to, Duration::from_secs(12))?;
        app.exchange()?;
        app.fail_over(to, from).await?;
        app.send()?;
        app.set_silent(std::slice::from_ref(to), false).await?;
        app.receive().with_context(|| format!("after a false alarm about {to}"))?;
        app.cluster.await_agent(to)?;
        app.drain_stopped_agent(from, to).await.with_context(|| format!("with {from} stopped"))?;
        app.disconnect();
    }

    app.connect()?;
    app.fail_over(old, new).await?;
    app.send_requests()?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    app.await_resets_without_retransmissions()?;
    app.set_silent(&NODES[2..], false).await?;
    app.stays_only_holder(new, Duration::from_secs(5))?;
    app.cluster.passed()
}
