//! The table of claims and their last backups. Pure.

use std::fmt;

use crate::inspect::{LastBackup, printable};
use jiff::Timestamp;
use litek8s_crds::backup::{NotCovered, Task};
use serde::Serialize;

/// The most claims that are printed.
const MAX_ROWS: usize = 30;

#[derive(Debug, Clone, Serialize)]
pub(crate) struct ClaimBackup {
    /// `NAMESPACE/NAME`.
    claim: String,
    #[serde(flatten)]
    pub(crate) last: LastBackup,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<NotCovered>,
    /// When one of its backups was last read back.
    #[serde(skip_serializing_if = "Option::is_none")]
    verified: Option<Timestamp>,
    #[serde(skip)]
    notes: Vec<String>,
}

impl ClaimBackup {
    pub(crate) fn new(
        claim: String,
        last: LastBackup,
        reason: Option<NotCovered>,
        task: Option<&Task>,
    ) -> Self {
        let backup = task
            .and_then(|task| task.last_backup.as_ref())
            .filter(|_| matches!(last, LastBackup::Complete(_) | LastBackup::SameDisk(_)));
        let verified = backup.zip(task.and_then(|task| task.verified.as_ref()));
        let earlier = verified.filter(|(last, verified)| last.snapshot != verified.snapshot);
        let job = task.and_then(|task| task.job.as_ref());
        let notes = [
            backup
                .filter(|it| it.on_same_disk)
                .map(|it| format!("the backup of {:.0} would be lost together with the volume", it.time.0)),
            reason.filter(|reason| *reason != NotCovered::Excluded).map(|reason| reason.to_string()),
            earlier.map(|(_, it)| format!("verified up to the backup of {:.0}", it.backup_time.0)),
            backup.filter(|it| it.has_exclusions).map(|_| "some paths are excluded".to_owned()),
            job.and_then(|job| job.start_time.as_ref())
                .map(|time| format!("a backup has been running since {:.0}", time.0)),
        ];
        let verified = verified.map(|(_, verified)| verified.time.0);
        Self { claim, last, reason, verified, notes: notes.into_iter().flatten().collect() }
    }

    fn cells(&self) -> [String; 4] {
        let verified = match self.verified {
            Some(time) => format!("{time:.0}"),
            None if matches!(self.last, LastBackup::Complete(_) | LastBackup::SameDisk(_)) => {
                "not yet".to_owned()
            }
            None => "-".to_owned(),
        };
        [printable(&self.claim).to_string(), self.last.to_string(), verified, self.notes.join("; ")]
    }
}

/// Those with the most to lose come first.
pub(super) fn print(backups: &[ClaimBackup], formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    if backups.is_empty() {
        return Ok(());
    }
    let mut rows = Vec::from_iter(backups);
    rows.sort_by_key(|row| {
        let time = if let LastBackup::Complete(time) = row.last { Some(time) } else { None };
        (row.last == LastBackup::Excluded || row.reason.is_some_and(|reason| !reason.is_at_risk()), time)
    });
    let mut table = vec![["CLAIM", "LAST BACKUP", "VERIFIED", ""].map(str::to_owned)];
    table.extend(rows.into_iter().take(MAX_ROWS).map(ClaimBackup::cells));
    let [first, second, third] = [0, 1, 2].map(|at| table.iter().map(|row| row[at].len()).max().unwrap_or(0));
    writeln!(formatter)?;
    for [claim, last, verified, notes] in table {
        let line = format!("{claim:first$}  {last:second$}  {verified:third$}  {notes}");
        writeln!(formatter, "{}", line.trim_end())?;
    }
    match backups.len().saturating_sub(MAX_ROWS) {
        0 => Ok(()),
        more => writeln!(formatter, "and {more} more (see -o json)"),
    }
}
