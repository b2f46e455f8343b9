//! Reads and replaces the recovery file. A file that opens other backups than the new one is kept.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use litek8s_crds::backup::PASSWORD_KEY;
use litek8s_daemon::{files, gitignore, outln};

use crate::repository::recovery_file::{RecoveryFile, RecoveryPlace};

pub(super) fn existing(path: &Path, cluster: &str) -> Result<Option<RecoveryFile>> {
    if path.symlink_metadata().is_err() {
        return Ok(None);
    }
    let file = RecoveryFile::read(path).context("nothing was changed; choose another --recovery-file")?;
    ensure!(
        file.cluster == cluster,
        "{} is the recovery file of another cluster: keep it, and choose another --recovery-file",
        path.display()
    );
    Ok(Some(file))
}

pub(super) fn save(path: &Path, file: &RecoveryFile, previous: Option<&RecoveryFile>) -> Result<()> {
    gitignore::add(path).context("nothing was changed")?;
    if previous == Some(file) {
        outln!("the recovery file {} is up to date", path.display());
        return Ok(());
    }
    let write = |path: &Path, file: &RecoveryFile| {
        let written = files::write_private(path, file.to_text().as_bytes());
        written.with_context(|| format!("nothing was changed: failed to write {}", path.display()))
    };
    let is_kept = |old: &RecoveryPlace| {
        let opens = |new: &RecoveryPlace| new.secret.get(PASSWORD_KEY) == old.secret.get(PASSWORD_KEY);
        file.places().iter().any(|new| new.location == old.location && opens(new))
    };
    let dropped = previous.and_then(|old| Some((old, old.places().into_iter().find(|it| !is_kept(it))?)));
    if let Some((old, place)) = dropped {
        let mut names = (1..=u32::MAX).map(|number| path.with_added_extension(number.to_string()));
        let copy = names.find(|name| name.symlink_metadata().is_err()).context("no file name is free")?;
        gitignore::add(&copy).context("nothing was changed")?;
        write(&copy, old)?;
        outln!("kept the previous recovery file, for {}, as {}", place.location, copy.display());
    }
    write(path, file)?;
    outln!("wrote the recovery file {}", path.display());
    Ok(())
}
