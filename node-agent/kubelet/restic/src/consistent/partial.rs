//! The snapshot of a directory in use, and the two ways from it to a complete one.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use litek8s_protocol::backup::snapshot::claim_path;
use litek8s_protocol::backup::{Failure, Phase, Progress, Reason, Saved};
use litek8s_volume::changes::{self, Baseline, Entry, Writers};
use litek8s_volume::mirror::Mirror;

use super::{Parents, Source, Workload};
use crate::restic::Restic;
use crate::upload::{Event, Upload};

/// Files of this size are watched for that long, to see whether they are busy.
const LARGE_FILE: i64 = 128 << 20;
const WATCH_TIME: Duration = Duration::from_secs(1);
const MAX_EXCLUDED: usize = 100;

pub(super) struct Partial<'a> {
    restic: &'a Restic,
    source: &'a Source,
    parents: &'a Parents,
    workload: &'a dyn Workload,
    id: String,
    /// From before restic began. The snapshot has the true content of the files that have not changed since.
    baseline: Baseline,
    /// The directory after restic had read it.
    survey: Survey,
    /// The last file that restic could not read.
    unreadable: Option<Failure>,
}

#[derive(Default)]
struct Survey {
    /// The sum of the files' lengths, by which restic counts its progress.
    length: u64,
    /// Without holes, and with each name of a file for its share.
    bytes: u64,
    inodes: u64,
    has_changed: bool,
}

/// A set of files, each with whether restic reads it, as a sum of hashes.
#[derive(Default, PartialEq)]
struct Digest(u64);

impl<'a> Partial<'a> {
    /// Writes one, unless the repository has one of the directory as it is.
    pub(super) fn new(
        restic: &'a Restic,
        source: &'a Source,
        parents: &'a Parents,
        workload: &'a dyn Workload,
    ) -> Result<Self, Failure> {
        let (id, baseline, survey, unreadable) = Default::default();
        let mut this = Self { restic, source, parents, workload, id, baseline, survey, unreadable };
        if let Some((digest, id)) = parents.take(&source.directory)
            && let Some((survey, baseline)) = this.confirm(digest)?
        {
            return Ok(Self { id, baseline, survey, ..this });
        }
        let mut has_large_file = false;
        (this.survey, this.baseline) = this.scan(&mut |entry| {
            has_large_file |= entry.stat.st_size >= LARGE_FILE;
            Ok(())
        })?;
        let total = this.survey.length;
        let progress = &|done| workload.report(Progress::new(Phase::Uploading, done, total.max(done)));
        progress(0);
        let excluded = if has_large_file { this.exclude_busy_files()? } else { Vec::new() };
        let mut tags = source.tags.clone();
        tags.complete = false;
        let upload = Upload {
            directory: &source.directory,
            path: &claim_path(&tags.claim),
            tags: &tags,
            options: &Vec::from_iter(excluded.iter().map(String::as_str)),
            progress,
        };
        this.id = upload.run(restic, &mut |event| {
            match event {
                Event::File { .. } => {}
                Event::Unreadable(failure) => this.unreadable = Some(failure),
                Event::AllRead => this.survey = this.touch_changed()?,
            }
            Ok(())
        })?;
        Ok(this)
    }

    /// The options that leave out the large files that have changed already. restic will read their copies.
    fn exclude_busy_files(&self) -> Result<Vec<String>, Failure> {
        std::thread::sleep(WATCH_TIME);
        let (root, mut options) = (claim_path(&self.source.tags.claim), Vec::new());
        self.scan(&mut |entry| {
            if entry.stat.st_size >= LARGE_FILE && options.len() < MAX_EXCLUDED {
                let literal = entry.path.to_str().filter(|path| !path.contains(['*', '?', '[', ']', '\\']));
                options.extend(literal.map(|path| format!("--exclude={root}/{path}")));
            }
            Ok(())
        })?;
        Ok(options)
    }

    /// The next backup has this snapshot as its parent, and restic trusts equal times. A file that was written through a mapping
    /// after restic had read it may still have them, so they are changed, durably, before the snapshot exists.
    fn touch_changed(&self) -> Result<Survey, Failure> {
        changes::wait_for_tick(&self.source.directory).map_err(|error| self.source.failure(error))?;
        let (survey, _) = self.scan(&mut |entry| entry.touch())?;
        if survey.has_changed {
            let sync = || Ok(rustix::fs::syncfs(File::open(&self.source.directory)?)?);
            sync().map_err(|error| self.source.failure(error))?;
        }
        Ok(survey)
    }

    /// Whether nothing had changed in the directory when it was last examined.
    pub(super) fn is_current(&self) -> bool {
        !self.survey.has_changed
    }

    /// Has restic read the directory itself again. `None` if anything in it has changed by the time that restic is through.
    pub(super) fn complete_if_unchanged(&self, moment: Timestamp) -> Result<Option<Saved>, Failure> {
        let (mut is_spoilt, mut lacks_file) = (false, false);
        let result = self.complete(&self.source.directory, &[], moment, &mut |event| {
            is_spoilt = match event {
                Event::File { was_read, .. } => {
                    lacks_file |= was_read;
                    return Ok(());
                }
                Event::Unreadable(_) => true,
                Event::AllRead => self.confirm(self.baseline.digest())?.is_none(),
            };
            if is_spoilt {
                Err(Failure::new(Reason::Cancelled, "it has changed"))
            } else {
                self.workload.confirm()
            }
        });
        if lacks_file {
            // With this parent, every backup would read that file again.
            self.parents.take(&self.source.directory);
        }
        if is_spoilt { self.restic.unlock().map(|()| None) } else { result.map(Some) }
    }

    pub(super) fn mirror(&self) -> Result<Mirror, Failure> {
        let Self { restic, source, baseline, .. } = self;
        Mirror::of(source.tree()?, &source.scratch, baseline, &|| {
            restic.check_cancelled().map_err(io::Error::other)
        })
        .map_err(|error| source.failure(error))
    }

    /// Writes the snapshot only if restic has read every copy, and no placeholder.
    pub(super) fn complete_from(&self, mut mirror: Mirror, moment: Timestamp) -> Result<Saved, Failure> {
        let (mut expected, mut reported) = (Digest::default(), Digest::default());
        let root = mirror.finish(&mut |entry, is_placeholder| {
            if entry.is_file() {
                expected.add(&entry.path.to_string_lossy(), !is_placeholder);
            }
        });
        let root = root.map_err(|error| self.source.failure(error))?;
        self.complete(&root, &["--ignore-inode", "--ignore-ctime"], moment, &mut |event| match event {
            Event::File { path, was_read } => {
                reported.add(path, was_read);
                Ok(())
            }
            Event::Unreadable(failure) => Err(failure),
            Event::AllRead if reported == expected => Ok(()),
            Event::AllRead => Err(self.unreadable.clone().unwrap_or_else(|| {
                Failure::new(Reason::VolumeUnavailable, "restic has missed files that did not change: their directory may have been moved and moved back")
            })),
        })
    }

    fn complete(
        &self,
        directory: &Path,
        options: &[&str],
        moment: Timestamp,
        on_event: &mut dyn FnMut(Event<'_>) -> Result<(), Failure>,
    ) -> Result<Saved, Failure> {
        let (Survey { length, bytes, inodes, .. }, mut tags) = (&self.survey, self.source.tags.clone());
        (tags.complete, tags.moment, tags.bytes, tags.inodes) =
            (true, format!("{moment:.3}"), *bytes, *inodes);
        let progress = &|done| self.workload.report(Progress::new(Phase::Finishing, done, done.max(*length)));
        progress(0);
        let options = &[&["--parent", &self.id], options].concat();
        let id = Upload { directory, path: &claim_path(&tags.claim), tags: &tags, options, progress }
            .run(self.restic, on_event)?;
        if self.is_current() {
            self.parents.insert(&self.source.directory, self.baseline.digest(), self.id.clone());
        }
        let mut saved = Saved::new(tags.claim, id, Time(moment), *bytes);
        saved.has_exclusions = !tags.excluded.is_empty();
        Ok(saved)
    }

    /// `None` unless the directory still has this `digest`.
    fn confirm(&self, digest: changes::Digest) -> Result<Option<(Survey, Baseline)>, Failure> {
        let mut survey = Survey::default();
        let baseline = self.source.tree()?.confirm(digest, &mut |entry| {
            survey.add(entry, false);
            self.restic.check_cancelled().map_err(io::Error::other)
        });
        Ok(baseline.map_err(|error| self.source.failure(error))?.map(|baseline| (survey, baseline)))
    }

    fn scan(
        &self,
        on_changed_file: &mut dyn FnMut(&Entry<'_>) -> io::Result<()>,
    ) -> Result<(Survey, Baseline), Failure> {
        let mut survey = Survey::default();
        let baseline = self.source.tree()?.scan(Writers::Running, &mut |entry| {
            self.restic.check_cancelled().map_err(io::Error::other)?;
            let has_changed = entry.has_changed(&self.baseline);
            survey.add(entry, has_changed);
            if has_changed && entry.is_file() { on_changed_file(entry) } else { Ok(()) }
        });
        Ok((survey, baseline.map_err(|error| self.source.failure(error))?))
    }
}

impl Survey {
    fn add(&mut self, entry: &Entry<'_>, has_changed: bool) {
        self.has_changed |= has_changed;
        self.inodes += 1;
        if entry.is_file() {
            let (length, names) =
                (entry.stat.st_size.cast_unsigned(), u16::try_from(entry.stat.st_nlink).unwrap_or(u16::MAX));
            self.length = self.length.saturating_add(length);
            self.bytes +=
                length.min(u64::try_from(entry.stat.st_blocks).unwrap_or(0) * 512) / u64::from(names.max(1));
        }
    }
}

impl Digest {
    fn add(&mut self, path: &str, is_read: bool) {
        let mut hasher = DefaultHasher::new();
        // Go and Rust replace invalid UTF-8 with different numbers of this character.
        (path.replace(char::REPLACEMENT_CHARACTER, ""), is_read).hash(&mut hasher);
        self.0 = self.0.wrapping_add(hasher.finish());
    }
}
