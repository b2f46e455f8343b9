//! Planned moves of a VIP in a dev cluster, and reloads of the nftables ruleset under load.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use litek8s_lab::{Answerers, Lab, Member, Observer, Traffic};
use serde_json::{Value, json};

use crate::client::{Connection, Target as Peer};
use crate::latency::Latencies;
use crate::report::Report;
use crate::scenario::objects::{self, PORT, SUITE};
use crate::scenario::vip::{responder, start, until_answered};

const NODES: u8 = 4;
pub(super) const VIP: &str = "203.0.113.10";
/// The VIP of another Service. Adding and removing it changes the ruleset of the first VIP's node.
const OTHER: &str = "203.0.113.11";
/// The number of planned moves.
const MOVES: usize = 20;
/// The number of ruleset changes under load, and of clients that send requests without a pause.
const RELOADS: usize = 200;
const CLIENTS: usize = 4;
/// How long after a move to look for answers from the old node.
pub(super) const AFTER: Duration = Duration::from_millis(500);

/// Starts a cluster, measures it, and removes it.
///
/// # Errors
/// If the cluster does not start, or the VIP does not come back.
pub(crate) async fn moves(report: &mut Report, binary: &Path) -> anyhow::Result<()> {
    eprintln!("VIPs that move");
    let lab = start("benchmoves", NODES, binary).await?;
    let result = measure(report, &lab, binary).await;
    result.and(lab.down())
}

async fn measure(report: &mut Report, lab: &Lab, binary: &Path) -> anyhow::Result<()> {
    let mut connection = Peer::from_kubeconfig(&lab.kubeconfig())?.connect().await?;
    objects::configure(&mut connection).await?;
    objects::publish(&mut connection, "web", &[VIP.to_owned()], &objects::on_nodes(NODES)).await?;
    settled(&mut connection, None).await?;
    objects::open_other_ports(&mut connection, "web").await?;
    let _answerers = Answerers::start(lab, VIP)?;
    planned(report, lab, &mut connection).await?;
    reloads(report, lab, &mut connection, binary).await
}

/// The node on which the VIP is ready, by these VipAddresses.
pub(super) fn holder(addresses: &[Value]) -> Option<String> {
    let held = addresses.iter().find(|address| {
        address["spec"]["virtualCIDR"] == format!("{VIP}/24") && objects::is_true(address, "Ready")
    });
    held?["spec"]["node"].as_str().map(str::to_owned)
}

/// The node that holds the VIP, once that is another one than `before`.
async fn settled(connection: &mut Connection, before: Option<&str>) -> anyhow::Result<String> {
    let mut node = None;
    objects::until("a node to hold the VIP", async || {
        node = holder(&objects::addresses(connection).await?);
        Ok(node.is_some() && node.as_deref() != before)
    })
    .await?;
    node.context("no node holds the VIP")
}

/// Moves the VIP by draining its node, and ends the drain afterwards.
async fn planned(report: &mut Report, lab: &Lab, connection: &mut Connection) -> anyhow::Result<()> {
    let (mut gaps, mut overlap) = (Latencies::default(), 0);
    for _ in 0..MOVES {
        let holder = settled(connection, None).await?;
        let node = format!("/api/v1/nodes/{holder}");
        let drain = |value| json!({"metadata": {"annotations": {"netwrangler.dev/drain": value}}});
        let observer = Observer::start(lab, VIP)?;
        tokio::time::sleep(AFTER).await;
        objects::merge(connection, &node, &drain(Some("true"))).await?;
        settled(connection, Some(&holder)).await?;
        tokio::time::sleep(AFTER).await;
        let seen = observer.stop();
        objects::merge(connection, &node, &drain(None)).await?;
        ensure!(seen.holders().len() == 2, "a planned move was answered by {:?}", seen.holders());
        gaps.record(seen.gap());
        overlap += seen.overlap();
    }
    let name = format!("{MOVES} planned moves");
    report.add(format!("{name}: gap"), gaps.percentile(50), "ms", Some(gaps.percentile(100)));
    report.add(format!("{name}: overlap"), count(overlap), "ms", None);
    Ok(())
}

/// Reloads the ruleset of the VIP's node while clients send requests: other VIPs are added and removed, the VIP's own
/// networks change, and the whole table is loaded again.
async fn reloads(
    report: &mut Report,
    lab: &Lab,
    connection: &mut Connection,
    binary: &Path,
) -> anyhow::Result<()> {
    let holder = settled(connection, None).await?;
    let node: Member = holder.parse().map_err(anyhow::Error::msg)?;
    let _responder = responder(lab, &node, binary)?;
    until_answered(lab, VIP, binary)?.await?;
    let url = format!("http://{VIP}:{PORT}/");
    let clients: Vec<Traffic> = (0..CLIENTS)
        .map(|_| Traffic::patient(lab, &Member::Outside, &url, Some("198.51.100.1")))
        .collect::<anyhow::Result<_>>()?;
    let endpoint = [(holder.clone(), "192.0.2.1".to_owned())];
    for reload in 0..RELOADS {
        match reload % 5 {
            0 => {
                objects::publish(connection, "other", &[OTHER.to_owned()], &endpoint).await?;
                ruleset(lab, &node, OTHER, true).await?;
            }
            1 => {
                objects::withdraw(connection, "other").await?;
                ruleset(lab, &node, OTHER, false).await?;
            }
            2 | 3 => {
                let (sources, sign) = if reload % 5 == 2 {
                    (["198.51.100.0/24", "10.0.0.0/8"].as_slice(), true)
                } else {
                    (["0.0.0.0/0"].as_slice(), false)
                };
                let path = format!("{SUITE}/vipnetworks/public");
                objects::merge(connection, &path, &json!({"spec": {"sourceCIDRs": sources}})).await?;
                ruleset(lab, &node, "198.51.100.0/24", sign).await?;
            }
            _ => {
                let again =
                    "{ echo delete table inet netwrangler; nft list table inet netwrangler; } | nft -f -";
                shell(lab, &node, again)?;
            }
        }
    }
    let (mut answered, mut failed, mut late) = (0, 0, 0);
    for client in clients {
        late += client.late();
        let (more, less) = client.stop();
        answered += more;
        failed += less.len();
        less.iter().for_each(|failure| eprintln!("  {failure}"));
    }
    let name = format!("{RELOADS} reloads of nftables under load");
    report.add(format!("{name}: connections"), count(answered + failed), "", None);
    report.add(format!("{name}: failed"), count(failed), "", None);
    report.add(format!("{name}: with a packet lost"), count(late), "", None);
    Ok(())
}

/// Waits until the node's nftables table contains `sign`, or no longer does.
async fn ruleset(lab: &Lab, node: &Member, sign: &str, there: bool) -> anyhow::Result<()> {
    objects::until("the table to be written", async || {
        let mut list = lab.command(node, "nft")?;
        let listed = list.args(["list", "table", "inet", "netwrangler"]).output()?;
        Ok(String::from_utf8_lossy(&listed.stdout).contains(sign) == there)
    })
    .await
}

pub(super) fn shell(lab: &Lab, node: &Member, script: &str) -> anyhow::Result<()> {
    let mut command: Command = lab.command(node, "sh")?;
    let output = command.args(["-c", script]).output()?;
    ensure!(output.status.success(), "{script} on {node}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

pub(super) fn count(number: usize) -> f64 {
    u32::try_from(number).map_or(f64::INFINITY, f64::from)
}
