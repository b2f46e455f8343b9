//! The times of path changes are medians of ten clusters with two nodes behind NATs; the last four rows have three.
//! Throughput is that of one TCP connection on one switch. wireguard-go carries it without the pods' bridge and rules.
//! The rows up to the relay's end are computed for 1,000 nodes, not run.
//!
//! This file measures how soon the pods of two nodes that cannot reach each other directly can communicate, how soon a
//! forwarded port is used, and how long an outage a broken path causes. The other `mesh_` files have the rest. Debian
//! 13's wireguard-go 0.0.20231211 calls itself v0.0.20230223.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use litek8s_lab::{Home, Lab, LabOptions, Layout, Member, Nat, Pulse, RunningPod};
use serde_json::Value;

use crate::client::{Connection, Target as Peer};
use crate::latency::Latencies;
use crate::report::Report;
use crate::scenario::objects::HANG;

pub(super) const ONE: Member = Member::Node(1);
pub(super) const OTHER: Member = Member::Node(2);
/// The polling interval for Node objects.
const LOOK: Duration = Duration::from_millis(20);

/// The latencies measured on all clusters so far.
#[derive(Default)]
struct Figures {
    first: Latencies,
    forwarded: Latencies,
    cut: Latencies,
    back: Latencies,
}

/// Starts `runs` clusters one after the other, measures each and removes it. A second measurement on the same cluster
/// would differ, as a path that failed before is trusted again only after more answered probes.
///
/// # Errors
/// When one does not start, or its pods do not talk.
pub(crate) async fn mesh(report: &mut Report, binary: &Path, runs: usize) -> anyhow::Result<()> {
    let mut figures = Figures::default();
    for run in 1..=runs {
        eprintln!("pods in two homes, {run} of {runs}");
        let home = Home { nodes: 1, nat: Nat::Random, ..Home::default() };
        let layout = Layout { homes: vec![home.clone(), home], ..Layout::homes() };
        let options = LabOptions {
            name: "benchmesh".to_owned(),
            layout,
            program: binary.to_owned(),
            suite: true,
            disks: None,
        };
        let lab = Lab::up(options).await?;
        let result = measure(&mut figures, &lab).await;
        result.and(lab.down())?;
    }
    let rows = [
        (
            "first packet between pods after the agents are ready, the start of the pods included",
            figures.first,
        ),
        ("a port forward appears until the pair is direct", figures.forwarded),
        ("path cut until packets arrive again", figures.cut),
        ("path back until the pair is direct again", figures.back),
    ];
    for (name, mut seen) in rows {
        report.add(name, seen.percentile(50), "ms", Some(seen.percentile(100)));
    }
    Ok(())
}

async fn measure(figures: &mut Figures, lab: &Lab) -> anyhow::Result<()> {
    let ready = Instant::now();
    let (one, other) = (RunningPod::start(lab, &ONE, "one")?, RunningPod::start(lab, &OTHER, "other")?);
    let mut pulse = Pulse::start(lab, &one.member, &other.member, other.address)?;
    pulse.answers_within(HANG)?;
    figures.first.record(ready.elapsed());
    pulse.connect(lab, &one.member, other.address)?;

    let mut connection = Peer::from_kubeconfig(&lab.kubeconfig())?.connect().await?;
    until(&mut connection, "via server").await?;
    let begin = Instant::now();
    lab.forward(&Member::Home(1), true)?;
    until(&mut connection, "direct").await?;
    figures.forwarded.record(begin.elapsed());

    lab.lose(&ONE, &OTHER, None)?;
    figures.cut.record(pulse.answers_within(HANG)?);
    until(&mut connection, "via server").await?;
    let begin = Instant::now();
    lab.pass(&ONE, &OTHER)?;
    until(&mut connection, "direct").await?;
    figures.back.record(begin.elapsed());
    pulse.lives().context("the connection that was open all the time")
}

/// Waits until both nodes' routes to each other are `way`, as in the annotation `litek8s.dev/wireguard-routes`.
pub(super) async fn until(connection: &mut Connection, way: &str) -> anyhow::Result<()> {
    until_both(connection, [ONE, OTHER], "routes", |routes, peer| routes[peer] == way).await
}

/// Waits until both nodes report this kind of path to each other.
pub(super) async fn until_kind(
    connection: &mut Connection,
    pair: [Member; 2],
    kind: &str,
) -> anyhow::Result<()> {
    until_both(connection, pair, "paths", |paths, peer| paths["peers"][peer]["kind"] == kind).await
}

/// Waits until each node's annotation `litek8s.dev/wireguard-SUFFIX` says the expected thing about the other node.
async fn until_both(
    connection: &mut Connection,
    [one, other]: [Member; 2],
    suffix: &str,
    is_expected: impl Fn(&Value, &str) -> bool,
) -> anyhow::Result<()> {
    let (begin, name) = (Instant::now(), format!("litek8s.dev/wireguard-{suffix}"));
    loop {
        let mut unexpected = None;
        for (from, to) in [(&one, &other), (&other, &one)] {
            let node: Value =
                serde_json::from_slice(&connection.get(&format!("/api/v1/nodes/{from}")).await?)?;
            let annotation: Value =
                serde_json::from_str(node["metadata"]["annotations"][&name].as_str().unwrap_or("{}"))?;
            if !is_expected(&annotation, &to.to_string()) {
                unexpected = Some((from, annotation));
            }
        }
        let Some((node, annotation)) = unexpected else { return Ok(()) };
        if begin.elapsed() > HANG {
            bail!("after {} s, {name} of {node} is still {annotation}", HANG.as_secs());
        }
        tokio::time::sleep(LOOK).await;
    }
}
