//! How long the API is unanswered at its VIP after the holder, one of three servers, fails. A client on their LAN opens
//! a TLS connection every 20 ms until one has read a Namespace, so an election counts too. keepalived runs on the same
//! servers with its defaults.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use litek8s_lab::{Cable, Lab, LabOptions, Layout, Member, Role, Segment};
use nix::sys::signal::Signal;
use tokio::task::JoinSet;

use crate::client::Target as Peer;
use crate::latency::Latencies;
use crate::report::Report;
use crate::scenario::keepalived::{self, Keepalived};
use crate::scenario::objects::until;

const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 200);
/// The interval of the client's new connections, and after how many it gives up.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(20);
const MAX_ATTEMPTS: u32 = 750;
/// The time for a restarted server or keepalived to hear the holder.
const SETTLED: Duration = Duration::from_secs(2);
/// The longest timer involved, keepalived's advertisements. The deaths are spread evenly over it.
const PHASES: Duration = Duration::from_millis(990);

#[derive(Clone, Copy)]
enum Death {
    /// The cable is cut before the processes end, so that they send nothing.
    Machine,
    /// The kernel goes on answering ARP.
    Process(Signal),
}

/// Lets the holder die `rounds` times in each case.
///
/// # Errors
/// If the cluster or keepalived does not start, or a VIP does not come back.
pub(crate) async fn api_vip(report: &mut Report, binary: &Path, rounds: u32) -> anyhow::Result<()> {
    report.note(format!("Each case has {rounds} rounds. The peer is {}.", keepalived::version()?));
    let (layout, program) = (Layout { servers: 3, ..Layout::default() }, binary.to_owned());
    let options = LabOptions { name: "benchapi".to_owned(), layout, program, suite: true, disks: None };
    let lab = Lab::builder(options).api_vip(VIP.into()).up().await?;
    let result =
        compare(report, &lab, rounds).await.with_context(|| litek8s_lab::logs(lab.topology().name()));
    lab.down().and(result)
}

async fn compare(report: &mut Report, lab: &Lab, rounds: u32) -> anyhow::Result<()> {
    let mut keepalived = Keepalived::new(lab)?;
    for (name, vip, death) in [
        ("the machine dies", VIP, Death::Machine),
        ("the machine dies, keepalived", keepalived::VIP, Death::Machine),
        ("the server is killed", VIP, Death::Process(Signal::SIGKILL)),
        ("the server is frozen", VIP, Death::Process(Signal::SIGSTOP)),
    ] {
        let mut gaps = Latencies::default();
        for round in 0..rounds {
            keepalived.start(lab)?;
            tokio::time::sleep(SETTLED + PHASES * round / rounds).await;
            gaps.record(lose_holder(lab, &mut keepalived, vip, death).await?);
        }
        report.add(name, gaps.percentile(50), "ms", Some(gaps.percentile(100)));
    }
    Ok(())
}

async fn lose_holder(
    lab: &Lab,
    keepalived: &mut Keepalived,
    vip: Ipv4Addr,
    death: Death,
) -> anyhow::Result<Duration> {
    // Both VIPs lead to the same servers, whose certificates have only ours.
    let client = Peer::from_kubeconfig(&lab.kubeconfig())?.at(&VIP.to_string(), 6443).via(vip.to_string());
    until("one holder", async || Ok(holders(lab, vip)?.len() == 1)).await?;
    await_answer(lab, &client)?;
    let cable =
        Cable { member: holders(lab, vip)?.pop().context("the holder is gone")?, segment: Segment::Lan };
    let died = Instant::now();
    match death {
        Death::Machine => {
            lab.cut(&cable).await?;
            lab.signal(Role::Apiserver, &cable.member, Signal::SIGKILL)?;
        }
        Death::Process(signal) => lab.signal(Role::Apiserver, &cable.member, signal)?,
    }
    let gap = await_answer(lab, &client)? - died;
    eprintln!("  {vip} on {}: {gap:?}", cable.member);
    keepalived.stop(&cable.member);
    lab.kill(Role::Apiserver, &cable.member)?;
    lab.heal(&cable).await?;
    lab.revive_server().await?;
    Ok(gap)
}

fn holders(lab: &Lab, vip: Ipv4Addr) -> anyhow::Result<Vec<Member>> {
    let mut holders = Vec::new();
    for server in lab.topology().servers() {
        let shown = lab
            .command(&server, "ip")?
            .args(["-oneline", "address", "show", "to", &vip.to_string()])
            .output()?;
        holders.extend((!shown.stdout.is_empty()).then_some(server));
    }
    Ok(holders)
}

/// When the first request from the router was answered.
fn await_answer(lab: &Lab, client: &Peer) -> anyhow::Result<Instant> {
    lab.namespace(&Member::Outside)?.run(|| -> anyhow::Result<Instant> {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(first_answer(client))
    })?
}

async fn first_answer(client: &Peer) -> anyhow::Result<Instant> {
    let mut attempts = JoinSet::new();
    for _ in 0..MAX_ATTEMPTS {
        let client = client.clone();
        attempts.spawn(async move {
            client.connect().await?.get("/api/v1/namespaces/default").await?;
            anyhow::Ok(Instant::now())
        });
        tokio::time::sleep(ATTEMPT_INTERVAL).await;
        if let Some(answered) = std::iter::from_fn(|| attempts.try_join_next()).flatten().flatten().min() {
            return Ok(answered);
        }
    }
    bail!("the API did not answer at its VIP")
}
