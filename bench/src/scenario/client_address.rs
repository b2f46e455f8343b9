//! One TCP connection to a NodePort whose pod is on another node, with and without keeping the client's address.
//!
//! A run measures one Service twice: without the annotation, when no node has the tunnel, and with it. The run with the
//! median ratio is reported.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use http::Method;
use litek8s_lab::{Lab, LabOptions, Layout, Member, Netns, RunningPod, eventually};
use serde_json::json;

use crate::client::{Connection, Target as Peer};
use crate::report::Report;
use crate::scenario::mesh::{ONE, OTHER, until};
use crate::scenario::mesh_throughput::transfer;

const PORT: u16 = 30020;
const SERVICE: &str = "/api/v1/namespaces/default/services/stream?fieldManager=bench";
const MB: f64 = 1e6;

/// Measures both directions, directly and through a relay, for `seconds` each.
///
/// # Errors
/// When the cluster does not start, or the pod sees another address than it should.
pub(crate) async fn client_address(
    report: &mut Report,
    binary: &Path,
    seconds: u64,
    runs: u32,
) -> anyhow::Result<()> {
    let options = LabOptions {
        name: "benchclient".to_owned(),
        layout: Layout { servers_are_nodes: true, ..Layout::lan(2) },
        program: binary.to_owned(),
        suite: true,
        disks: None,
    };
    let lab = Lab::up(options).await?;
    let result = measure(report, &lab, Duration::from_secs(seconds), runs).await;
    result.and(lab.down())
}

async fn measure(report: &mut Report, lab: &Lab, span: Duration, runs: u32) -> anyhow::Result<()> {
    let pod = RunningPod::start(lab, &OTHER, "stream")?;
    let entry = lab.topology().reached_at(&ONE).into_iter().next().context("a node without an address")?;
    let mut service = Service {
        api: Peer::from_kubeconfig(&lab.kubeconfig())?.connect().await?,
        client: lab.namespace(&Member::Outside)?,
        entry: SocketAddr::new(entry, PORT),
        listener: lab.namespace(&pod.member)?.run(|| TcpListener::bind((pod.address, PORT)))??,
    };
    for (route, path) in [("direct", "directly"), ("via server", "through a relay")] {
        if route != "direct" {
            lab.lose(&ONE, &OTHER, None)?;
        }
        until(&mut service.api, route).await?;
        for (direction, is_upload) in [("download", false), ("upload", true)] {
            let mut rates = Vec::new();
            for _ in 0..runs {
                rates.push((
                    service.rate(false, is_upload, span).await?,
                    service.rate(true, is_upload, span).await?,
                ));
            }
            rates.sort_by(|one, other| (one.1 / one.0).total_cmp(&(other.1 / other.0)));
            let ((translated, kept), what) = (rates[rates.len() / 2], format!("{direction} {path}"));
            report.add(what, kept / MB, "MB/s", Some(translated / MB));
        }
    }
    Ok(())
}

struct Service {
    api: Connection,
    client: Netns,
    entry: SocketAddr,
    listener: TcpListener,
}

impl Service {
    /// Bytes per second.
    async fn rate(&mut self, preserves: bool, is_upload: bool, span: Duration) -> anyhow::Result<f64> {
        let service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": "stream", "annotations": {"litek8s.dev/preserve-client-address": preserves.to_string()}},
            "spec": {"type": "NodePort", "selector": {"app": "stream"}, "ports": [{"port": PORT, "nodePort": PORT}]},
        });
        self.api
            .call(Method::PATCH, SERVICE, "application/apply-patch+yaml", service.to_string().into())
            .await?;
        // The agents' work is no part of either figure.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (client, pod) = eventually("the Service", || {
            let client =
                self.client.run(|| TcpStream::connect_timeout(&self.entry, Duration::from_secs(5)))??;
            let (pod, seen) = self.listener.accept()?;
            ensure!((seen == client.local_addr()?) == preserves, "the pod sees {seen}");
            Ok((client, pod))
        })?;
        let (from, to) = if is_upload { (client, pod) } else { (pod, client) };
        Ok(transfer(from, to, span)?.0)
    }
}
