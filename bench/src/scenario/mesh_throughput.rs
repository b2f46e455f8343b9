//! Throughput and CPU cost of one TCP connection between pods, directly and through a relay, compared with an
//! unencrypted connection between the nodes themselves, and with one through wireguard-go.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use litek8s_lab::{Lab, LabOptions, Layout, Member, RunningPod};

use crate::client::Target as Peer;
use crate::report::Report;
use crate::scenario::mesh::{ONE, OTHER, until};
use crate::scenario::objects::HANG;
use crate::scenario::wireguard_go::WireguardGo;

/// The size of each write, in bytes.
const BLOCK: usize = 64 * 1024;
const PORT: u16 = 7020;
const MB: f64 = 1e6;
/// Clock ticks per second in `/proc/stat` (`USER_HZ`), which is 100 on Linux.
const TICKS: f64 = 100.0;

/// Measures each path for `seconds`.
///
/// # Errors
/// When the cluster does not start, or a connection ends.
pub(crate) async fn mesh_throughput(report: &mut Report, binary: &Path, seconds: u64) -> anyhow::Result<()> {
    let options = LabOptions {
        name: "benchwire".to_owned(),
        layout: Layout { servers_are_nodes: true, ..Layout::lan(2) },
        program: binary.to_owned(),
        suite: true,
        disks: None,
    };
    let lab = Lab::up(options).await?;
    let result = measure(report, &lab, Duration::from_secs(seconds)).await;
    result.and(lab.down())
}

async fn measure(report: &mut Report, lab: &Lab, span: Duration) -> anyhow::Result<()> {
    let (one, other) = (RunningPod::start(lab, &ONE, "one")?, RunningPod::start(lab, &OTHER, "other")?);
    let mut connection = Peer::from_kubeconfig(&lab.kubeconfig())?.connect().await?;
    let node: serde_json::Value =
        serde_json::from_slice(&connection.get(&format!("/api/v1/nodes/{ONE}")).await?)?;
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    let network = conditions.find(|condition| condition["type"] == "NetworkUnavailable");
    report.note(format!(
        "{}.",
        network.context("no word of the mesh")?["message"].as_str().unwrap_or_default()
    ));

    let outside =
        lab.topology().reached_at(&OTHER).into_iter().next().context("a node without an address")?;
    add(report, "between nodes, not encrypted", carry(lab, (&ONE, &OTHER, outside), span)?);
    let reference = WireguardGo::between(lab, [&ONE, &OTHER]).await?;
    report.note(format!("The peer is {}.", reference.version));
    add(report, "between nodes, by wireguard-go", carry(lab, (&ONE, &OTHER, WireguardGo::address(1)), span)?);
    drop(reference);
    until(&mut connection, "direct").await?;
    let pods = (&one.member, &other.member, other.address);
    add(report, "between pods, directly", carry(lab, pods, span)?);
    lab.lose(&ONE, &OTHER, None)?;
    until(&mut connection, "via server").await?;
    add(report, "between pods, through a relay", carry(lab, pods, span)?);
    Ok(())
}

/// Reports bytes per second, and the CPU seconds that the whole machine spent per gigabyte.
fn add(report: &mut Report, what: &str, (rate, cost): (f64, f64)) {
    report.add(format!("one connection {what}"), rate / MB, "MB/s", None);
    report.add("… CPU time", cost, "s/GB", None);
}

pub(super) fn carry(
    lab: &Lab,
    (from, to, address): (&Member, &Member, IpAddr),
    span: Duration,
) -> anyhow::Result<(f64, f64)> {
    let at = SocketAddr::new(address, PORT);
    let listener = lab.namespace(to)?.run(|| TcpListener::bind(at))??;
    let sends = lab.namespace(from)?.run(|| TcpStream::connect_timeout(&at, HANG))??;
    transfer(sends, listener.accept()?.0, span)
}

/// Sends for `span`. Returns bytes per second, and the machine's CPU seconds per gigabyte.
pub(super) fn transfer(
    mut sends: TcpStream,
    mut hears: TcpStream,
    span: Duration,
) -> anyhow::Result<(f64, f64)> {
    let (cost, begin) = (busy()?, Instant::now());
    let sender = std::thread::spawn(move || -> std::io::Result<()> {
        let block = vec![0; BLOCK];
        while begin.elapsed() < span {
            sends.write_all(&block)?;
        }
        Ok(())
    });
    let (mut block, mut bytes) = (vec![0; BLOCK], 0_usize);
    loop {
        match hears.read(&mut block)? {
            0 => break,
            length => bytes += length,
        }
    }
    let took = begin.elapsed().as_secs_f64();
    sender.join().map_err(|_| anyhow::anyhow!("the sender panicked"))??;
    let bytes = bytes as f64;
    Ok((bytes / took, (busy()? - cost) / (bytes / 1e9)))
}

/// CPU seconds that this machine has spent since boot, without idle and iowait.
fn busy() -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let times: Vec<f64> = stat
        .lines()
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .skip(1)
        .filter_map(|time| time.parse().ok())
        .collect();
    anyhow::ensure!(times.len() >= 7, "no times in /proc/stat");
    // user, nice, system, idle, iowait, irq, softirq
    Ok((times[..3].iter().sum::<f64>() + times[5] + times[6]) / TICKS)
}
