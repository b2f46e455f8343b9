//! Gives the same work to kube-apiserver with etcd and to litek8s, and reports what it costs each. The two servers never
//! run at the same time.

use std::path::Path;

use crate::Options;
use crate::client::Target as Peer;
use crate::report::{Reference, Report, Target};
use crate::scenario::application;
use crate::server::Server;
use crate::upstream::Upstream;

/// The least median of the ratios of all parts that compare in this way.
const MEDIAN_RATIO: f64 = 12.0;

/// One figure of one server.
pub(super) struct Row {
    pub(super) what: String,
    pub(super) value: f64,
    pub(super) unit: &'static str,
    pub(super) target: Target,
}

/// Reports the medians of the rows that `measure` returns for a new server with the [`application`], and the IDs of
/// its processes. Returns the ratio of each row.
///
/// # Errors
/// When a server does not start, `measure` fails, or its rows are not the same for all servers.
pub(super) async fn compare(
    report: &mut Report,
    binary: &Path,
    options: &Options,
    measure: impl AsyncFn(&Peer, &[u32]) -> anyhow::Result<Vec<Row>>,
) -> anyhow::Result<Vec<f64>> {
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    report.note(application::NOTE.to_owned());
    if let Some(profile) = binary.parent().and_then(Path::file_name) {
        report.note(format!("litek8s was built with the profile `{}`.", profile.to_string_lossy()));
    }
    for run in 0..options.runs {
        let (upstream, _) = Upstream::start(&options.reference.programs).await?;
        if run == 0 {
            report.note(format!("The reference server is {}.", upstream.target()?.version().await?));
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
    let mut ratios = Vec::new();
    for Row { what, unit, target, .. } in ours.first().into_iter().flatten() {
        let (value, reference) = (median(&ours, what)?, median(&theirs, what)?);
        report.add(what, value, unit, *target, Some(Reference::Measured(reference)));
        ratios.push(reference / value);
    }
    Ok(ratios)
}

/// The ratios of the parts `real-objects` and `add-ons`, which have one target for their median.
#[derive(Default)]
pub(crate) struct Ratios {
    pub(crate) real_objects: Vec<f64>,
    pub(crate) add_ons: Vec<f64>,
}

impl Ratios {
    /// Reports the median, if both parts have run.
    pub(crate) fn report_median(&self, report: &mut Report) {
        if self.real_objects.is_empty() || self.add_ons.is_empty() {
            return;
        }
        let mut all = [&self.real_objects[..], &self.add_ons].concat();
        all.sort_by(f64::total_cmp);
        // The lower one of two in the middle.
        let ratio = all[(all.len() - 1) / 2];
        let what = "the median of all ratios of `real-objects` and `add-ons`";
        report.add(what, ratio, "×", Target::AtLeast(MEDIAN_RATIO), None);
    }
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
