//! `litek8s restore list`.

use anyhow::Result;
use kube::Client;
use litek8s_command::output::{Format, Output, columns, describe_size};
use litek8s_daemon::errln;

use super::points::Point;
use super::sources::Sources;
use crate::bind::Claim;
use crate::repository::jobs::Running;

#[derive(Debug, Default, clap::Args)]
pub(super) struct List {
    /// List only the restore points of this PVC, even if it has been deleted
    #[arg(value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse)]
    claim: Option<Claim>,
    /// List the PVCs of all namespaces, which is also the default without -n
    #[arg(short = 'A', long, conflicts_with = "claim")]
    all_namespaces: bool,
    #[command(flatten)]
    output: Output,
}

impl List {
    pub(super) async fn run(self, client: &Client, namespace: Option<&str>, running: Running) -> Result<()> {
        let sources = Sources::read(client, running).await?;
        let mut points = Vec::from_iter(sources.listed());
        if let Some(claim) = &self.claim {
            let claim = claim.resolve(client).await?.to_string();
            points.retain(|it| it.claim == claim);
        } else if let Some(namespace) = namespace.filter(|_| !self.all_namespaces) {
            points.retain(|it| it.claim.starts_with(&format!("{namespace}/")));
        }
        let head = ["CLAIM", "ID", "KIND", "TIME", "AGE", "SIZE", "NODE", "NOTES"];
        self.output.format.print(columns(head, points.iter().map(|it| row(it))), &points)?;
        let gaps = sources.gaps();
        for gap in &gaps {
            errln!("warning: {gap}");
        }
        if self.output.format == Format::Text && gaps.is_empty() {
            match (points.is_empty(), sources.jobs()) {
                (true, Err(error)) => errln!("There are no restore points, and {error}"),
                (true, Ok(_)) => {
                    errln!("There are no restore points. `litek8s backup run` makes a backup now.")
                }
                (false, _) => errln!(
                    "Restore one with `litek8s restore claim NAME` or `litek8s restore files NAME PATH`."
                ),
            }
        }
        Ok(())
    }
}

fn row(point: &Point) -> [String; 8] {
    let or_unknown = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    let stored =
        Some(&point.repositories).filter(|it| !it.is_empty()).map(|it| format!("in {}", it.join(" and ")));
    [
        point.claim.clone(),
        point.id.clone(),
        point.kind.to_string(),
        or_unknown(point.time.map(|time| format!("{time:.0}"))),
        or_unknown(point.age()),
        or_unknown(point.bytes.map(describe_size)),
        point.node.clone(),
        Vec::from_iter(point.notes().into_iter().chain(stored)).join("; "),
    ]
}
