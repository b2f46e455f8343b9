//! Runs `restic check`, and finds the damaged packs in its output. It never changes the repository.

use std::collections::BTreeSet;

use litek8s_protocol::backup::snapshot::claim_path;
use litek8s_protocol::backup::{Failure, Reason, name_some};

use crate::restic::Restic;

/// The shortest form in which restic prints an ID.
const SHORT_ID: usize = 8;
/// Remarks about packs that are intact.
const HARMLESS: [&str; 3] = ["not referenced in any index", "in several indexes", "mix of tree and data"];

/// What a failed check has reported.
pub(crate) struct Findings {
    pub(crate) failure: Failure,
    /// Whether restic got as far as reading the packs. It stops earlier if an index is damaged.
    pub(crate) has_read_data: bool,
    /// The IDs in the lines about packs.
    pub(crate) packs: Ids,
    /// The IDs in the lines about blobs that are wrong although their pack could be read.
    pub(crate) blobs: Ids,
    /// The packs that the index lists and the storage lacks.
    pub(crate) missing: Vec<String>,
}

/// Words of restic's output that are IDs, or their beginnings.
#[derive(Default)]
pub(crate) struct Ids(BTreeSet<String>);

impl Ids {
    pub(crate) fn add_all(&mut self, text: &str) {
        let words = text.split(|it: char| !it.is_ascii_hexdigit()).filter(|word| word.len() >= SHORT_ID);
        self.0.extend(words.map(str::to_owned));
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        (SHORT_ID..=id.len()).filter_map(|length| id.get(..length)).any(|prefix| self.0.contains(prefix))
    }
}

impl Restic {
    /// Checks the repository's structure, and reads the subset `read_data` of its packs. The failure names the claims
    /// that have data in damaged packs, if restic can tell.
    pub fn check(&self, read_data: Option<&str>) -> Result<(), Failure> {
        let Some(Findings { mut failure, packs, .. }) = self.examine(read_data, &|_| {})? else {
            return Ok(());
        };
        let claims = self.existing_packs(&packs).map(|packs| self.claims_in(&packs)).unwrap_or_default();
        if !claims.is_empty() {
            failure.message += &format!("; the damaged files hold data of {}", name_some(&claims));
        }
        Err(failure)
    }

    /// About how many bytes reading all data would transfer. That includes data which no snapshot uses, such as that of an
    /// interrupted upload, and only a dry run of `restic prune` counts it.
    pub fn measure(&self) -> Result<u64, Failure> {
        let mut total = None;
        self.command(["prune", "--dry-run", "--verbose"]).run(&mut |line| {
            total = total.or_else(|| parse_size(line.strip_prefix("total:")?.split_once(" / ")?.1));
            Ok(())
        })?;
        total
            .ok_or_else(|| Failure::new(Reason::Failed, "`restic prune --dry-run` has printed no total size"))
    }

    /// Returns `None` if the check passes, and an error if it fails for another reason than damage. `progress` gets the
    /// bytes that restic has transferred.
    pub(crate) fn examine(
        &self,
        read_data: Option<&str>,
        progress: &dyn Fn(u64),
    ) -> Result<Option<Findings>, Failure> {
        let subset = read_data.into_iter().flat_map(|subset| ["--read-data-subset", subset]);
        let (mut has_read_data, mut packs, mut blobs) = (false, Ids::default(), Ids::default());
        let mut missing = Vec::new();
        let mut command = self.command(["check"].into_iter().chain(subset));
        command.on_transferred = Some(progress);
        let result = command.run(&mut |line| {
            has_read_data |= line.starts_with("read ");
            missing.extend(
                line.strip_prefix("pack ")
                    .and_then(|it| it.strip_suffix(": does not exist"))
                    .map(str::to_owned),
            );
            if line.to_lowercase().contains("pack") && !HARMLESS.iter().any(|it| line.contains(it)) {
                packs.add_all(line);
                if line.contains(" errors: ") {
                    blobs.add_all(line);
                }
            }
            Ok(())
        });
        match result {
            Err(failure) if failure.reason == Reason::Damaged => {
                Ok(Some(Findings { failure, has_read_data, packs, blobs, missing }))
            }
            result => result.map(|()| None),
        }
    }

    /// The full IDs of the packs among `ids` that are in the repository.
    pub(crate) fn existing_packs(&self, ids: &Ids) -> Result<Vec<String>, Failure> {
        if ids.0.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.list("packs")?.into_iter().filter(|pack| ids.contains(pack)).collect())
    }

    /// The claims with files in these packs. The result may be incomplete, since restic stops at a damaged directory.
    fn claims_in(&self, packs: &[String]) -> BTreeSet<String> {
        let (mut claims, prefix) = (BTreeSet::new(), format!("... in file {}", claim_path("")));
        if packs.is_empty() {
            return claims;
        }
        let arguments = ["find", "--no-lock", "--pack"].into_iter().chain(packs.iter().map(String::as_str));
        let result = self.command(arguments).run(&mut |line| {
            let mut names = line.strip_prefix(&prefix).unwrap_or_default().split('/');
            if let (Some(namespace), Some(name)) = (names.next(), names.next()) {
                claims.insert(format!("{namespace}/{name}"));
            }
            Ok(())
        });
        if let Err(failure) = result {
            tracing::warn!(%failure, "failed to find the claims in damaged packs, naming only some");
        }
        claims
    }
}

/// Reads a size such as `812 B` or `3.001 MiB`. restic prints three decimals for every unit but bytes.
fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_once(' ')?;
    let power = ["B", "KiB", "MiB", "GiB", "TiB"].iter().position(|it| *it == unit)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let thousandths: u64 = format!("{whole}{fraction:0<3.3}").parse().ok()?;
    (u128::from(thousandths) << (10 * power)).div_ceil(1000).try_into().ok()
}
