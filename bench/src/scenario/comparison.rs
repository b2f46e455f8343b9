//! Gives the same work to kube-apiserver with etcd and to litek8s, and reports what it costs each. The two servers never
//! run at the same time.

use std::path::Path;

use crate::Options;
use crate::client::Target as Peer;
use crate::report::Report;
use crate::scenario::application;
use crate::server::Server;
use crate::upstream::Upstream;

/// One figure of one server.
pub(super) struct Row {
    pub(super) what: String,
    pub(super) value: f64,
    pub(super) unit: &'static str,
}

/// Reports the medians of the rows that `measure` returns for a new server with the [`application`], and the IDs of
/// its processes.
///
/// # Errors
/// When a server does not start, `measure` fails, or its rows are not the same for all servers.
pub(super) async fn compare(
    report: &mut Report,
    binary: &Path,
    options: &Options,
    measure: impl AsyncFn(&Peer, &[u32]) -> anyhow::Result<Vec<Row>>,
) -> anyhow::Result<()> {
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for run in 0..options.runs {
        let (upstream, _) = Upstream::start(&options.reference.programs).await?;
        if run == 0 {
            report.note(format!("kube-apiserver is {}.", upstream.target()?.version().await?));
        }
        application::create(&mut upstream.target()?.connect().await?).await?;
        theirs.push(measure(&upstream.target()?, &upstream.processes()).await?);
        drop(upstream);
        let (server, _) = Server::start(binary).await?;
        let mut connection = server.target()?.connect().await?;
        application::create(&mut connection).await?;
        application::await_controllers(&mut connection).await?;
        ours.push(measure(&server.target()?, &[server.process()]).await?);
    }
    report.note(format!("Each figure is the median of {} runs on new servers.", options.runs));
    for Row { what, unit, .. } in ours.first().into_iter().flatten() {
        report.add(what, median(&ours, what)?, unit, Some(median(&theirs, what)?));
    }
    Ok(())
}

fn median(runs: &[Vec<Row>], what: &str) -> anyhow::Result<f64> {
    let mut values: Vec<f64> =
        runs.iter().flatten().filter(|row| row.what == what).map(|row| row.value).collect();
    anyhow::ensure!(
        values.len() == runs.len(),
        "the servers did different work: not every run has the row {what:?}"
    );
    values.sort_by(f64::total_cmp);
    Ok(values[values.len() / 2])
}
