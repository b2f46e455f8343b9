//! Makes a damaged repository safe for new backups. It never removes a snapshot, and it keeps a copy of each damaged pack.
//!
//! restic does not store a blob again as long as its index lists it, even if the blob is unreadable. So the intact blobs of
//! a damaged pack are moved to a new pack, and the index is rebuilt. After that, a backup stores the lost blobs again if
//! their files still exist, which also completes the older snapshots of those files.

mod key;
mod salvage;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use litek8s_protocol::backup::{Damage, Failure, Reason, Repair};

use crate::check::Ids;
use crate::operations::MAX_IDS;
use crate::restic::Restic;

/// The first version with `repair index`, which was `rebuild-index` before.
const REPAIR_INDEX_SINCE: (u32, u32) = (0, 16);
/// The first version that has `repair packs` without a feature flag.
const REPAIR_PACKS_SINCE: (u32, u32) = (0, 17);
/// More damaged packs than this point to failing storage, and their copies could fill the node's disk.
const MAX_PACKS: usize = 100;

/// Where a repair works.
#[derive(Clone, Copy)]
struct Site<'a> {
    folder: Option<&'a Path>,
    originals: &'a Path,
    is_append_only: bool,
}

impl Restic {
    /// Checks the repository and repairs what it can. Returns the damage that remains.
    ///
    /// `folder` is the repository, if it is a directory of this machine. Damaged packs are kept in `originals`, which must
    /// be on the file system of `folder` if there is one. `progress` gets the bytes that restic has transferred while
    /// it reads the data.
    pub fn repair(
        &self,
        request: &Repair,
        folder: Option<&Path>,
        originals: &Path,
        progress: &dyn Fn(u64),
    ) -> Result<Option<Damage>, Failure> {
        let site = Site { folder, originals, is_append_only: request.append_only };
        // The structure comes first, because restic reads no data while an index is damaged.
        let mut is_intact = true;
        if let Some(found) = self.examine(None, &|_| {})? {
            is_intact = false;
            let mut packs = self.existing_packs(&found.packs)?;
            // Otherwise, rebuilding the index takes care of the missing packs.
            if site.is_append_only {
                packs.extend(found.missing);
            }
            if let Some(damage) = self.mend(packs, &found.blobs, site)? {
                return Ok(Some(damage));
            }
        }
        let mut known = Ids::default();
        request.packs.iter().for_each(|pack| known.add_all(pack));
        let known = self.existing_packs(&known)?;
        if self.is_any_corrupt(&known)? {
            is_intact = false;
            if let Some(damage) = self.mend(known, &Ids::default(), site)? {
                return Ok(Some(damage));
            }
        }
        // The repair that left those packs may have stopped before it had read everything.
        let read_data = if request.packs.is_empty() { request.read_data.as_deref() } else { Some("100%") };
        if read_data.is_some()
            && let Some(found) = self.examine(read_data, progress)?
        {
            is_intact = false;
            if !found.has_read_data {
                return Err(found.failure);
            }
            let packs = self.existing_packs(&found.packs)?;
            if let Some(damage) = self.mend(packs, &found.blobs, site)? {
                return Ok(Some(damage));
            }
        }
        if is_intact { Ok(None) } else { self.remaining_damage() }
    }

    /// Replaces `packs`, and rebuilds the index. Returns damage if the packs could not be replaced.
    fn mend(&self, mut packs: Vec<String>, blobs: &Ids, site: Site<'_>) -> Result<Option<Damage>, Failure> {
        let version = self.version()?;
        let rebuild: &[&str] =
            if version >= REPAIR_INDEX_SINCE { &["repair", "index"] } else { &["rebuild-index"] };
        if packs.is_empty() {
            return if site.is_append_only { Ok(None) } else { self.run(rebuild).map(|()| None) };
        }
        // Rebuilding first would drop a truncated pack from the index, together with its intact blobs.
        let result = self.replace_packs(&packs, blobs, version, site).and_then(|()| self.run(rebuild));
        let Err(failure) = result else { return Ok(None) };
        self.check_cancelled()?;
        if let Err(failure) = self.unlock() {
            tracing::warn!(%failure, "failed to remove the lock of a repair, leaving it to expire");
        }
        let mut damage = Damage::default();
        packs.truncate(MAX_PACKS + 1);
        (damage.message, damage.packs) = (failure.message, packs);
        Ok(Some(damage))
    }

    fn replace_packs(
        &self,
        packs: &[String],
        blobs: &Ids,
        version: (u32, u32),
        Site { folder, originals, is_append_only }: Site<'_>,
    ) -> Result<(), Failure> {
        let refuse = |message: String| Err(Failure::new(Reason::Damaged, message));
        if packs.len() > MAX_PACKS {
            return refuse(format!(
                "more than {MAX_PACKS} pack files are damaged, so the storage may be failing: name a new repository"
            ));
        }
        if is_append_only {
            return refuse(
                "it is append-only. On the machine that stores it, run `restic check --read-data` with restic 0.17 or \
                 later, and then the repair commands that it prints"
                    .to_owned(),
            );
        }
        if version < REPAIR_PACKS_SINCE && folder.is_none() {
            return refuse(format!(
                "restic {}.{} cannot repair pack files on a remote server: put restic 0.17 or later into \
                 /usr/local/bin on that node, or name a new repository",
                version.0, version.1
            ));
        }
        let failed = |error: io::Error| {
            Failure::new(Reason::Failed, format!("failed to create {}: {error}", originals.display()))
        };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(originals).map_err(failed)?;
        match folder.filter(|_| version < REPAIR_PACKS_SINCE) {
            Some(folder) => self.salvage(packs, blobs, folder, originals)?,
            None => {
                // restic copies each pack to its working directory, and refuses to replace an earlier attempt's copy.
                for pack in packs {
                    fs::remove_file(originals.join(format!("pack-{pack}"))).ok();
                }
                let mut command =
                    self.command(["repair", "packs"].into_iter().chain(packs.iter().map(String::as_str)));
                command.directory = Some(originals);
                command.run(&mut |_| Ok(()))?;
            }
        }
        tracing::warn!(?packs, originals = %originals.display(), "replaced damaged pack files of the repository");
        Ok(())
    }

    /// Whether the content of one of these packs differs from its name, which is its SHA-256.
    fn is_any_corrupt(&self, packs: &[String]) -> Result<bool, Failure> {
        for pack in packs {
            let null = File::options().write(true).open("/dev/null");
            let mut command = self.command(["cat", "--no-lock", "pack", pack]);
            command.stdout = Some(null.map_err(|error| Failure::new(Reason::Failed, error.to_string()))?);
            if command.reports_damage("does not match")? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn remaining_damage(&self) -> Result<Option<Damage>, Failure> {
        let Some(found) = self.examine(None, &|_| {})? else { return Ok(None) };
        let mut damage = Damage { message: found.failure.message, ..Damage::default() };
        let ids: Vec<String> = self.snapshots()?.into_iter().map(|snapshot| snapshot.id).collect();
        for ids in ids.chunks(MAX_IDS) {
            self.find_incomplete(ids, &mut damage.snapshots)?;
        }
        Ok(Some(damage))
    }

    /// Adds the snapshots that use a blob which the index lacks. restic stops at the first one, so this bisects.
    fn find_incomplete(&self, ids: &[String], incomplete: &mut Vec<String>) -> Result<(), Failure> {
        let arguments = ["stats", "--no-lock", "--mode=raw-data", "--"];
        let command = self.command(arguments.into_iter().chain(ids.iter().map(String::as_str)));
        if !command.reports_damage("not found")? {
            return Ok(());
        }
        if let [only] = ids {
            incomplete.push(only.clone());
            return Ok(());
        }
        let (first, second) = ids.split_at(ids.len() / 2);
        self.find_incomplete(first, incomplete).and_then(|()| self.find_incomplete(second, incomplete))
    }
}
