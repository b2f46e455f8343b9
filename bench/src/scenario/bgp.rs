//! What a client behind BIRD sees of a VIP that is advertised by BGP, while its agent restarts and when its node dies.

use std::path::Path;
use std::process::Child;
use std::time::Duration;

use anyhow::Context;
use litek8s_lab::{Answerers, Lab, LabOptions, Layout, Member, Observer, Role, Traffic};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::client::{Connection, Target as Server};
use crate::report::{Report, Target};
use crate::scenario::moves::count;
use crate::scenario::objects::{self, PORT, SUITE};

const NODES: u8 = 3;
const VIP: &str = "198.19.0.10";
const ROUTER: &str = "192.0.2.254";
/// How long no agent runs, and how long the next one runs before it is ended too.
const PAUSE: Duration = Duration::from_secs(1);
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

/// Restarts the holder's agent `rounds` times, and as a control once without graceful restart.
///
/// # Errors
/// If the cluster or the router does not start, or the VIP does not come back.
pub(crate) async fn bgp(report: &mut Report, binary: &Path, rounds: u32) -> anyhow::Result<()> {
    report.note(format!(
        "Three nodes and BIRD, with default timers. The holder's agent gets SIGTERM and SIGKILL in turns, {rounds} times, and \
         is started a second after its end. A client on the router sends an HTTP request every 5 ms, each on a new \
         connection; one that fails or takes a second counts as lost."
    ));
    let (layout, program) = (Layout::lan(NODES), binary.to_owned());
    let lab = Lab::up(LabOptions { name: "benchbgp".to_owned(), layout, program, suite: true, disks: None })
        .await?;
    let result =
        measure(report, &lab, rounds).await.with_context(|| litek8s_lab::logs(lab.topology().name()));
    lab.down()?;
    result
}

async fn measure(report: &mut Report, lab: &Lab, rounds: u32) -> anyhow::Result<()> {
    let mut connection = Server::from_kubeconfig(&lab.kubeconfig())?.connect().await?;
    let _counterparts = (start_counterparts(lab)?, Answerers::start(lab, VIP)?);
    publish(&mut connection).await?;
    let cases = [
        ("without graceful restart, once", 0, 1, Target::None),
        ("by default", 120, rounds, Target::AtMost(0.0)),
    ];
    for (name, restart_time, rounds, target) in cases {
        let patch = json!({"spec": {"restartTimeSeconds": restart_time}});
        objects::merge(&mut connection, &format!("{SUITE}/bgppeers/router"), &patch).await?;
        let node = settled_holder(&mut connection).await?;
        let traffic = Traffic::start(lab, &Member::Outside, &format!("http://{VIP}:{PORT}/"), None)?;
        for (_, signal) in (0..rounds).zip([Signal::SIGTERM, Signal::SIGKILL].into_iter().cycle()) {
            lab.signal(Role::Agent, &node, signal)?;
            objects::until("the agent to end", async || Ok(!lab.process(Role::Agent, &node)?.alive()))
                .await?;
            tokio::time::sleep(PAUSE).await;
            lab.start(&node).await?;
            tokio::time::sleep(PAUSE).await;
        }
        traffic.await_answers(1)?;
        let (late, (answered, failed)) = (traffic.late(), traffic.stop());
        report.add(
            format!("an agent restarts, {name}: answered"),
            count(answered),
            "requests",
            Target::None,
            None,
        );
        report.add(
            format!("an agent restarts, {name}: lost"),
            count(failed.len() + late),
            "requests",
            target,
            None,
        );
    }

    let node = settled_holder(&mut connection).await?;
    let observer = Observer::start(lab, VIP)?;
    lab.kill(Role::Agent, &node)?;
    lab.power_off(&node).await?;
    objects::until("another holder", async || Ok(settled_holder(&mut connection).await? != node)).await?;
    let what = "the node dies while the router waits for its restart, once: VIP unanswered".to_owned();
    report.add(what, observer.stop().gap().as_secs_f64() * 1000.0, "ms", Target::None, None);
    Ok(())
}

/// BIRD, and a web server on each node.
fn start_counterparts(lab: &Lab) -> anyhow::Result<Vec<Counterpart>> {
    let neighbours = (1..=NODES).map(|number| {
        format!("protocol bgp {{ local as 64512; neighbor 192.0.2.{number} as 64513; passive; ipv4 {{ import all; export none; }}; }}")
    });
    let mut router = lab.command(&Member::Outside, "scripts/router.sh")?;
    let mut counterparts =
        vec![Counterpart(router.arg("bird").arg(neighbours.collect::<Vec<_>>().join("\n")).spawn()?)];
    for node in lab.topology().nodes() {
        let mut server = lab.command(&node, &lab.program().to_string_lossy())?;
        server.args(["dev", "respond", "--name", &node.to_string(), "--port", &PORT.to_string()]);
        counterparts.push(Counterpart(server.spawn()?));
    }
    Ok(counterparts)
}

async fn publish(connection: &mut Connection) -> anyhow::Result<()> {
    let peer = json!({"apiVersion": "netwrangler.dev/v1", "kind": "BgpPeer", "metadata": {"name": "router"},
        "spec": {"address": ROUTER, "peerASN": 64_512, "localASN": 64_513}});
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
