//! How soon the mesh changes to another kind of path, and what the relay over TLS costs.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use litek8s_lab::{Home, Lab, LabOptions, Layout, Member, Part, Pulse, RunningPod};

use crate::client::{Connection, Target as Peer};
use crate::latency::Latencies;
use crate::report::Report;
use crate::scenario::mesh::{ONE, OTHER, until, until_kind};
use crate::scenario::mesh_throughput::carry;
use crate::scenario::objects::HANG;

const ROUTER: Member = Member::Home(1);
const RUNS: usize = 3;
const PORT: u16 = 7021;
/// How long a transfer runs before the MTU shrinks, and after it has recovered.
const STEADY: Duration = Duration::from_secs(2);

const BLOCK_UDP: &str =
    "table inet blocked { chain through { type filter hook forward priority -10; meta l4proto udp drop; }; }";
/// The router forwards WireGuard's port to the first node, also for packets from its own LAN.
const HAIRPIN: &str = "table ip loop {
    chain inward { type nat hook prerouting priority -110; ip daddr 192.0.2.101 udp dport 51820 dnat to 10.99.0.2; }
    chain back { type nat hook postrouting priority 90; iifname eth1 oifname eth1 snat to 192.0.2.101; }
}";
const LOSE_NEIGHBOUR: &str = "table ip apart {
    chain in { type filter hook prerouting priority -400; ip saddr 10.99.0.3 drop; }
    chain out { type filter hook postrouting priority 400; ip daddr 10.99.0.3 drop; }
}";

#[derive(Default)]
struct Figures {
    back_on_lan: Latencies,
    blocked: Latencies,
    stall: Latencies,
    /// The throughput over TLS, divided by that over UDP.
    ratios: Vec<f64>,
}

/// Measures each change on new clusters, because a path that has failed before is trusted more slowly.
///
/// # Errors
/// When a cluster does not start, or a pair does not change its path.
pub(crate) async fn mesh_paths(report: &mut Report, binary: &Path, seconds: u64) -> anyhow::Result<()> {
    let mut figures = Figures::default();
    for run in 1..=RUNS {
        eprintln!("kinds of paths, {run} of {RUNS}");
        let lab = up(binary, vec![Home { nodes: 1, ..Home::default() }; 2]).await?;
        let result = between_homes(&mut figures, &lab, Duration::from_secs(seconds)).await;
        result.and(lab.down())?;
        let lab = up(binary, vec![Home { nodes: 2, ..Home::default() }]).await?;
        let result = in_one_home(&mut figures, &lab).await;
        result.and(lab.down())?;
    }
    let rows = [
        ("back on the LAN path after a repair", figures.back_on_lan),
        ("pods reach each other after UDP is blocked", figures.blocked),
        ("a transfer's stall after the MTU shrinks", figures.stall),
    ];
    for (name, mut seen) in rows {
        report.add(name, seen.percentile(50), "ms", Some(seen.percentile(100)));
    }
    figures.ratios.sort_by(f64::total_cmp);
    let what = "throughput of the TLS relay, against the UDP relay";
    report.add(what, figures.ratios[RUNS / 2], "×", None);
    Ok(())
}

async fn up(binary: &Path, homes: Vec<Home>) -> anyhow::Result<Lab> {
    let layout = Layout { homes, ..Layout::homes() };
    let name = "benchpaths".to_owned();
    Lab::up(LabOptions { name, layout, program: binary.to_owned(), suite: true, disks: None }).await
}

async fn connect(lab: &Lab) -> anyhow::Result<Connection> {
    Peer::from_kubeconfig(&lab.kubeconfig())?.connect().await
}

fn run(lab: &Lab, member: &Member, program: &str, argument: &str) -> anyhow::Result<()> {
    let output = lab.command(member, program)?.arg(argument).output()?;
    ensure!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

async fn in_one_home(figures: &mut Figures, lab: &Lab) -> anyhow::Result<()> {
    let mut connection = connect(lab).await?;
    run(lab, &ROUTER, "nft", HAIRPIN)?;
    run(lab, &ROUTER, "conntrack", "-F")?;
    until_kind(&mut connection, [ONE, OTHER], "lan").await?;
    run(lab, &ONE, "nft", LOSE_NEIGHBOUR)?;
    until_kind(&mut connection, [ONE, OTHER], "hairpin").await?;
    run(lab, &ONE, "nft", "delete table ip apart")?;
    let repaired = Instant::now();
    until_kind(&mut connection, [ONE, OTHER], "lan").await?;
    figures.back_on_lan.record(repaired.elapsed());
    Ok(())
}

async fn between_homes(figures: &mut Figures, lab: &Lab, span: Duration) -> anyhow::Result<()> {
    let (one, other) = (RunningPod::start(lab, &ONE, "one")?, RunningPod::start(lab, &OTHER, "other")?);
    let pods = (&one.member, &other.member, other.address);
    let mut connection = connect(lab).await?;
    until(&mut connection, "direct").await?;

    let pulse = Pulse::start(lab, &one.member, &other.member, other.address)?;
    pulse.answers_within(HANG)?;
    run(lab, &ROUTER, "nft", BLOCK_UDP)?;
    figures.blocked.record(pulse.answers_within(HANG)?);
    until(&mut connection, "via server").await?;
    let (over_tls, _) = carry(lab, pods, span)?;

    lab.lose(&ONE, &OTHER, None)?;
    run(lab, &ROUTER, "nft", "delete table inet blocked")?;
    until_kind(&mut connection, [ONE, Member::Server], "udp").await?;
    pulse.answers_within(HANG)?;
    figures.ratios.push(over_tls / carry(lab, pods, span)?.0);

    lab.pass(&ONE, &OTHER)?;
    until(&mut connection, "direct").await?;
    drop(pulse);
    figures.stall.record(stall(lab, &one, &other)?);
    Ok(())
}

/// Returns the longest pause of a transfer during which the path starts to lose large packets without any ICMP error.
fn stall(lab: &Lab, from: &RunningPod, to: &RunningPod) -> anyhow::Result<Duration> {
    let address = SocketAddr::new(to.address, PORT);
    let listener = lab.namespace(&to.member)?.run(|| TcpListener::bind(address))??;
    let mut sender = lab.namespace(&from.member)?.run(|| TcpStream::connect_timeout(&address, HANG))??;
    let mut receiver = listener.accept()?.0;
    receiver.set_read_timeout(Some(HANG))?;
    sender.set_write_timeout(Some(HANG))?;
    // The thread ends with an error when the receiver is closed. It sends about 50 Mbit/s, as a home's line would.
    let sending = std::thread::spawn(move || {
        while sender.write_all(&[0; 32 * 1024]).is_ok() {
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    let mut block = vec![0; 64 * 1024];
    let mut receive = || -> anyhow::Result<Duration> {
        let (mut longest, mut steady_since) = (Duration::ZERO, Instant::now());
        let begin = Instant::now();
        while steady_since.elapsed() < STEADY && begin.elapsed() < HANG {
            let asked = Instant::now();
            ensure!(
                receiver.read(&mut block).context("the transfer has not recovered")? > 0,
                "the sender left"
            );
            if asked.elapsed() > STEADY / 4 {
                steady_since = Instant::now();
            }
            longest = longest.max(asked.elapsed());
        }
        Ok(longest)
    };
    receive()?;
    lab.lose(&ONE, &OTHER, Some(Part::Large))?;
    let longest = receive();
    drop(receiver);
    sending.join().map_err(|_| anyhow::anyhow!("the sender panicked"))?;
    longest
}
