//! What the cluster file last asked of a machine, as kept in `/etc/litek8s/cluster-file` on it.
//!
//! The record tells a setting that was removed from the file from one that the owner made by hand, and an unfinished
//! installation from a finished one. Its first line is JSON, written before the installer runs. When the installer has
//! succeeded, a second line with the checksum of the unit is added, so a later change by hand is noticed too.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::file::{Role, Settings};
use crate::release::sha256;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) role: Role,
    /// The checksum of the release's archive.
    pub(crate) archive: String,
    pub(crate) settings: Settings,
    pub(crate) skip_checks: Vec<String>,
    /// A server's own address, or the URL through which an agent joins.
    pub(crate) address: Option<String>,
    /// A server's further addresses, which some machines use because they do not reach `address`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) other_addresses: BTreeSet<String>,
    /// Set only while a change of role is unfinished.
    #[serde(default)]
    pub(crate) changes_role: bool,
}

/// How a machine relates to its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    Unfinished,
    Finished,
    ChangedByHand,
}

impl Record {
    /// `unit` gives the text of a role's unit. A record that cannot be read counts as none, so the machine is adopted.
    pub(crate) fn parse<'a>(text: &str, unit: impl Fn(Role) -> &'a str) -> Option<(Self, Progress)> {
        let mut lines = text.lines();
        let record: Self = serde_json::from_str(lines.next()?).ok()?;
        let progress = match lines.next() {
            None => Progress::Unfinished,
            Some(sum) if sum == sha256(unit(record.role).as_bytes()) => Progress::Finished,
            Some(_) => Progress::ChangedByHand,
        };
        Some((record, progress))
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As release 0.4.0 writes it. Later releases must read it.
    const STORED: &str = r#"{"address":"192.0.2.1","archive":"00ff","changesRole":false,"role":"server","settings":{"tls-san":["a","b"]},"skipChecks":["clock"]}
e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855
"#;

    #[test]
    fn a_stored_record_opens_and_shows_its_progress() {
        let (record, progress) = Record::parse(STORED, |_| "").unwrap();
        assert_eq!((record.role, progress), (Role::Server, Progress::Finished));
        assert_eq!(
            (&record.settings["tls-san"], &record.skip_checks[0]),
            (&vec!["a".into(), "b".into()], &"clock".into())
        );
        assert_eq!(Record::parse(STORED, |_| "edited").unwrap().1, Progress::ChangedByHand);
        assert_eq!(Record::parse(&record.to_json(), |_| ""), Some((record, Progress::Unfinished)));
    }
}
