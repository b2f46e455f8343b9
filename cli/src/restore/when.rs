//! `--at` and `--point`: the flags that choose another restore point than the newest.

use k8s_openapi::jiff::Timestamp;

use crate::repository::catalog::Choice;
use crate::repository::time::parse_time;

#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct When {
    /// Use the latest restore point up to this time: an age such as 36h or 7d, 2026-03-01 or
    /// 2026-03-01T18:00 (both UTC), or 2026-03-01T18:00+01:00
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "points")]
    pub(crate) at: Option<Timestamp>,
    /// Use the restore point with this ID from `litek8s restore list`. For several PVCs, give the ID
    /// of one backup from their run, or one ID for each, separated by commas
    #[arg(long = "point", value_name = "ID", value_delimiter = ',', value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) points: Vec<String>,
}

impl When {
    pub(crate) fn is_newest(&self) -> bool {
        self.at.is_none() && self.points.is_empty()
    }

    /// The same choice among backups only.
    pub(crate) fn choice(&self) -> Choice {
        Choice { backup: self.points.first().cloned(), before: self.at }
    }
}
