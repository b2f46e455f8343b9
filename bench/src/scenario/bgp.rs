//! Three nodes advertise a VIP to BIRD or gobgpd, with default timers. A client on the router keeps 8 connections busy,
//! and sends a request on a new one every 5 ms. A request that fails or takes a second is lost.
//!
//! The holder's agent gets SIGTERM and SIGKILL in turns, and is started a second after its end. Then the router's
//! processes are killed, and restarted gracefully after a second, every fifth time after eight.

mod connections;
mod router;

use std::path::Path;
use std::process::Child;
use std::time::Duration;

use anyhow::Context;
use litek8s_lab::{Answerers, Lab, LabOptions, Layout, Member, Observer, Role, Traffic};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::client::{Connection, Target as Server};
use crate::report::Report;
use crate::scenario::moves::count;
use crate::scenario::objects::{self, PORT, SUITE};
use connections::OpenConnections;
pub(crate) use router::Router;

const NODES: u8 = 3;
const VIP: &str = "198.19.0.10";
const ROUTER: &str = "192.0.2.254";
/// How long no agent runs, and how long the next one runs before it is ended too.
const PAUSE: Duration = Duration::from_secs(1);
/// How long every fifth restart of the router takes.
const LONG_PAUSE: Duration = Duration::from_secs(8);
/// How long it takes until sessions have followed a change, and neighbours monitor a new holder.
const SETTLED: Duration = Duration::from_secs(3);

/// A process that ends with its handle.
struct Counterpart(Child);

impl Drop for Counterpart {
    fn drop(&mut self) {
        // It may have ended with its node.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Restarts the holder's agent and the router `rounds` times each, and as a control the agent once without graceful restart.
///
/// # Errors
/// If the cluster or the router does not start, or the VIP does not come back.
pub(crate) async fn bgp(
    report: &mut Report,
    binary: &Path,
    router: Router,
    rounds: u32,
) -> anyhow::Result<()> {
    let name = router.name();
    report.note(format!("The agent and {name} each restart {rounds} times."));
    let (layout, program) = (Layout::lan(NODES), binary.to_owned());
    let lab = Lab::up(LabOptions { name: format!("bench{name}"), layout, program, suite: true, disks: None })
        .await?;
    let result =
        measure(report, &lab, router, rounds).await.with_context(|| litek8s_lab::logs(lab.topology().name()));
    lab.down()?;
    result
}

async fn measure(report: &mut Report, lab: &Lab, router: Router, rounds: u32) -> anyhow::Result<()> {
    let mut connection = Server::from_kubeconfig(&lab.kubeconfig())?.connect().await?;
    let _counterparts = (start_web_servers(lab)?, Answerers::start(lab, VIP)?);
    let mut process = router.start(lab, false)?;
    publish(&mut connection).await?;
    let cases = [("without graceful restart, once", 0, 1), ("by default", 120, rounds)];
    for (name, restart_time, rounds) in cases {
        let patch = json!({"spec": {"restartTimeSeconds": restart_time}});
        objects::merge(&mut connection, &format!("{SUITE}/bgppeers/router"), &patch).await?;
        tokio::time::sleep(PAUSE).await;
        router::await_sessions(lab).await?;
        let node = settled_holder(&mut connection).await?;
        let clients = Clients::start(lab, &node)?;
        for (_, signal) in (0..rounds).zip([Signal::SIGTERM, Signal::SIGKILL].into_iter().cycle()) {
            lab.signal(Role::Agent, &node, signal)?;
            objects::until("the agent to end", async || Ok(!lab.process(Role::Agent, &node)?.alive()))
                .await?;
            tokio::time::sleep(PAUSE).await;
            lab.start(&node).await?;
            router::await_sessions(lab).await?;
            tokio::time::sleep(PAUSE).await;
        }
        clients.report(report, &format!("an agent restarts, {name}"))?;
    }

    let clients = Clients::start(lab, &settled_holder(&mut connection).await?)?;
    for round in 0..rounds {
        drop(process);
        tokio::time::sleep(if round % 5 == 0 { LONG_PAUSE } else { PAUSE }).await;
        process = router.start(lab, true)?;
        router::await_sessions(lab).await?;
        tokio::time::sleep(PAUSE).await;
    }
    clients.report(report, "the router restarts")?;

    let node = settled_holder(&mut connection).await?;
    let observer = Observer::start(lab, VIP)?;
    lab.kill(Role::Agent, &node)?;
    lab.power_off(&node).await?;
    objects::until("another holder", async || Ok(settled_holder(&mut connection).await? != node)).await?;
    let what = "the node dies while the router waits for its restart, once: VIP unanswered".to_owned();
    report.add(what, observer.stop().gap().as_secs_f64() * 1000.0, "ms", None);
    Ok(())
}

/// New connections to the VIP, and open ones.
struct Clients(Traffic, OpenConnections);

impl Clients {
    fn start(lab: &Lab, holder: &Member) -> anyhow::Result<Self> {
        let traffic = Traffic::start(lab, &Member::Outside, &format!("http://{VIP}:{PORT}/"), None)?;
        Ok(Self(traffic, OpenConnections::start(lab, holder)?))
    }

    fn report(self, report: &mut Report, what: &str) -> anyhow::Result<()> {
        let Self(traffic, open) = self;
        traffic.await_answers(1)?;
        let (late, (answered, failed)) = (traffic.late(), traffic.stop());
        report.add(
            format!("{what}: requests lost ({answered} answered)"),
            count(failed.len() + late),
            "",
            None,
        );
        report.add("… connections broken", count(open.stop()?), "", None);
        Ok(())
    }
}

fn start_web_servers(lab: &Lab) -> anyhow::Result<Vec<Counterpart>> {
    let mut counterparts = Vec::new();
    for node in lab.topology().nodes() {
        let mut server = lab.command(&node, &lab.program().to_string_lossy())?;
        server.args(["dev", "respond", "--name", &node.to_string(), "--port", &PORT.to_string()]);
        counterparts.push(Counterpart(server.spawn()?));
    }
    Ok(counterparts)
}

async fn publish(connection: &mut Connection) -> anyhow::Result<()> {
    // The control comes first: gobgpd goes on keeping the routes of a neighbour that has once offered graceful restart.
    let peer = json!({"apiVersion": "netwrangler.dev/v1", "kind": "BgpPeer", "metadata": {"name": "router"},
        "spec": {"address": ROUTER, "peerASN": 64_512, "localASN": 64_513, "restartTimeSeconds": 0}});
    let mut network = objects::network("routed", ROUTER, "198.19.0.0/24");
    (network["spec"]["interface"], network["spec"]["bgp"]) = (json!("eth0"), json!({}));
    for (kind, object) in [("vipconfigs", objects::config()), ("bgppeers", peer), ("vipnetworks", network)] {
        objects::create(connection, &format!("{SUITE}/{kind}"), &object).await?;
    }
    objects::publish(connection, "web", &[VIP.to_owned()], &objects::on_nodes(NODES)).await?;
    objects::open_other_ports(connection, "web").await
}

async fn settled_holder(connection: &mut Connection) -> anyhow::Result<Member> {
    tokio::time::sleep(SETTLED).await;
    let mut holder = None;
    objects::until("a holder", async || {
        let ready = objects::addresses(connection)
            .await?
            .into_iter()
            .find(|address| objects::is_true(address, "Ready"));
        holder = ready.and_then(|address| address["spec"]["node"].as_str()?.parse::<Member>().ok());
        Ok(holder.is_some())
    })
    .await?;
    holder.context("no holder")
}
