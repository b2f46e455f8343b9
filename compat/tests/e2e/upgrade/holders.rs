//! VIPs move between this build and 0.2.0, which hands no connections over.

use anyhow::{Context, Result};
use litek8s_compat::{Cluster, litek8s};
use litek8s_lab::{Lab, LabOptions, Layout};

use crate::open_connections::application::{Application, NODES, VIPS};

#[tokio::test]
async fn a_move_from_or_to_an_old_agent_resets_connections_and_serves_new_ones() -> Result<()> {
    let [_, new, old] = &NODES;
    let (name, layout) = ("vipmixed".to_owned(), Layout::lan(3));
    let options = LabOptions { name, layout, program: litek8s()?, suite: true, disks: None };
    let builder = Lab::builder(options).agent_program(old, super::release()?.into());
    let mut app = Application::on(Cluster::of(builder).await?)?;
    app.move_to(old)?;
    for next in [new, old] {
        app.connect()?;
        app.exchange()?;
        app.drain_all_but(next)?;
        app.await_vips(next, &VIPS)?;
        app.await_monitors()?;
        app.await_resets().with_context(|| format!("after the move to {next}"))?;
    }
    app.connect()?;
    app.exchange()?;
    app.cluster.kubectl.ok(&["delete", "service", "web"])?;
    app.await_no_handover()?;
    app.cluster.passed()
}
