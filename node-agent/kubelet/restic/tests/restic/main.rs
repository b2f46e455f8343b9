//! The crate against the `restic` on the `PATH`. The tests need root.
#![expect(clippy::unwrap_used, reason = "the fixtures of tests")]

mod bad_input;
mod copies;
mod damage;
mod intact;
mod moments;
mod releases;

use std::cell::RefCell;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use litek8s_protocol::backup::repository::PASSWORD;
use litek8s_protocol::backup::{Failure, Progress, Repository, Saved, Tags};
use litek8s_restic::{Parents, Restic, Source, WhileFrozen, Workload};
use litek8s_volume::changes::CLOCK_TICK;

/// Prints all that a restore must keep of the current directory.
const DESCRIBE: &str =
    r"(find . -printf '%p %y %m %U:%G %n %l %Ts\n'; find . -type f -exec md5sum {} +) | sort";

/// A directory on a disk, with `repository` and `volume`.
struct Fixture {
    directory: tempfile::TempDir,
    restic: Restic,
    parents: Parents,
    excluded: Vec<String>,
}

/// Calls `hook` at the start of each phase, and with `Freeze`, `Frozen` and `Confirm`.
struct Script<'a> {
    hook: RefCell<&'a mut dyn FnMut(&str)>,
    freeze_timeout: Duration,
}

impl Workload for Script<'_> {
    fn freeze(&self, work: WhileFrozen<'_>) -> Result<Duration, Failure> {
        self.hook.borrow_mut()("Freeze");
        let began = Instant::now();
        work(began + self.freeze_timeout)?;
        let pause = began.elapsed();
        self.hook.borrow_mut()("Frozen");
        Ok(pause)
    }

    fn confirm(&self) -> Result<(), Failure> {
        self.hook.borrow_mut()("Confirm");
        Ok(())
    }

    fn report(&self, progress: Progress) {
        if progress.done_bytes == 0 {
            self.hook.borrow_mut()(&progress.phase.to_string());
        }
    }
}

fn restic(location: &str, password: &str) -> Restic {
    Restic::new(Repository::new(location, None, [(PASSWORD, password)]).unwrap())
        .unwrap()
        .with_hostname("litek8s-test".to_owned())
}

impl Fixture {
    /// `setup` runs in the volume.
    fn new(setup: &str) -> Self {
        let directory = tempfile::tempdir_in("/var/tmp").unwrap();
        let restic = restic(directory.path().join("repository").to_str().unwrap(), "hunter2");
        let fixture = Self { restic, directory, parents: Parents::default(), excluded: Vec::new() };
        std::fs::create_dir(fixture.path("volume")).unwrap();
        fixture.shell(setup);
        fixture.restic.init().unwrap();
        std::thread::sleep(CLOCK_TICK);
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command
            .args(["-ec", script])
            .current_dir(self.path("volume"))
            .env("LC_ALL", "C")
            .env(PASSWORD, "hunter2");
        command.env("RESTIC_REPOSITORY", self.path("repository")).env("RESTIC_CACHE_DIR", self.path("cache"));
        command
    }

    fn shell(&self, script: &str) -> String {
        let output = self.command(script).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn back_up(&self, hook: &mut dyn FnMut(&str)) -> Result<Saved, Failure> {
        self.back_up_within(Duration::from_secs(600), hook)
    }

    fn back_up_within(&self, freeze_timeout: Duration, hook: &mut dyn FnMut(&str)) -> Result<Saved, Failure> {
        let (mut tags, scratch) = (Tags::default(), self.path("disk/scratch"));
        (tags.claim, tags.excluded) = ("shop/data".to_owned(), self.excluded.clone());
        let script = Script { hook: RefCell::new(hook), freeze_timeout };
        let result = self.restic.back_up(
            &[Source::new(self.path("volume"), scratch.clone(), tags)],
            &self.parents,
            &script,
        );
        assert!(!scratch.exists());
        result.map(|mut saved| saved.remove(0))
    }

    /// The last backup, as stock restic restores it.
    fn restored(&self) -> String {
        self.shell(&format!(
            "rm -rf ../out; restic restore latest --tag complete --path /litek8s/claims/shop/data --target ../out >&2
             cd ../out/litek8s/claims/shop/data; {DESCRIBE}"
        ))
    }

    fn complete_snapshots(&self) -> usize {
        self.restic.snapshots().unwrap().iter().filter(|it| it.tags.complete).count()
    }
}
