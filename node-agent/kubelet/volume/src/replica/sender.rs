//! The source of a standby. It decides on the passes of a round, and never waits for the network while an application is frozen.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use jiff::Timestamp;

use super::link::Link;
use super::record::{End, Record, invalid};
use super::scratch::Spool;
use super::source::{Outlet, Source};
use super::tree::{Mode, Volume};
use crate::changes::{Changed, Writers};

/// A round whose frozen pass takes longer fails.
pub const MAX_PAUSE: Duration = Duration::from_secs(10);
/// What changes during a pass this short is left to the frozen one.
const SHORT_PASS: Duration = Duration::from_secs(1);
const MAX_RUNNING_PASSES: usize = 4;
const MAX_FREEZES: usize = 3;

/// Stops the programs that write to the volumes of a [`Sender`].
pub trait Freeze {
    /// Stops them, calls `work`, and lets them go on.
    ///
    /// # Errors
    /// That of `work`, and whenever a program may have run meanwhile.
    fn while_frozen(&self, work: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()>;
}

/// What a round has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Round {
    /// The target has everything that was written before this time.
    pub moment: Timestamp,
    /// From when the writers had stopped until they ran again.
    pub pause: Duration,
    /// What went over the link.
    pub bytes: u64,
    /// Whether nothing had changed, so that the target was only told the time.
    pub is_idle: bool,
}

/// Sends the rounds of a group of volumes to a [`Receiver`](super::Receiver).
pub struct Sender<'a> {
    link: Link<'a>,
    source: Source,
    scratch: PathBuf,
    /// [`MAX_PAUSE`], unless a test shortens it.
    pub(super) max_pause: Duration,
    /// Whether the target waits for the end of a round that it must store: the first, or one that was postponed.
    is_unfinished: bool,
    is_broken: bool,
}

/// Why a round did not end.
enum Failure {
    /// The next round can continue it.
    Postponed(io::Error),
    Fatal(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Fatal(error)
    }
}

impl<'a> Sender<'a> {
    /// Returns when the target has read what it has. Indexes and spools are kept on the disk of the directory `scratch`.
    pub fn connect(
        volumes: &[Volume],
        scratch: &Path,
        link: (impl Read + 'a, impl Write + 'a),
    ) -> io::Result<Self> {
        // Also on a LAN: a database's pages shrink several times, and TLS and WireGuard cost more for each byte than zstd.
        let mut link = Link::new(link, true, None);
        let source =
            Source::connect(volumes, scratch, &mut link).inspect_err(|error| _ = link.fail(error))?;
        let (scratch, max_pause) = (scratch.to_owned(), MAX_PAUSE);
        Ok(Self { link, source, scratch, max_pause, is_unfinished: true, is_broken: false })
    }

    /// Returns when the target has a new moment on its disk, or has been told that nothing has changed.
    ///
    /// A round that `is_last` comes after the writers have ended. It freezes nothing, and fails if a volume still changes.
    ///
    /// # Errors
    /// The target keeps its previous moment. See [`Self::is_broken`].
    pub fn round(&mut self, freeze: &dyn Freeze, is_last: bool) -> io::Result<Round> {
        if self.is_broken {
            return Err(io::Error::other("an earlier round has failed"));
        }
        let result = self.run(freeze, is_last);
        self.is_unfinished = result.is_err();
        self.link.rest();
        result.map_err(|failure| match failure {
            Failure::Postponed(error) => error,
            Failure::Fatal(error) => {
                self.is_broken = true;
                self.link.fail(&error);
                error
            }
        })
    }

    /// Whether a new connection is needed. After a freeze that has failed or was too long, it is not: the target still waits for
    /// the end of that round, and the next one continues it.
    #[must_use]
    pub fn is_broken(&self) -> bool {
        self.is_broken
    }

    fn run(&mut self, freeze: &dyn Freeze, is_last: bool) -> Result<Round, Failure> {
        let (sent, source) = (self.link.sent(), &mut self.source);
        let mut outlet = Outlet::new(&mut self.link);
        let mut round = Round { moment: Timestamp::now(), pause: Duration::ZERO, bytes: 0, is_idle: false };
        if is_last {
            source.last_pass(&mut outlet)?;
        } else {
            // After a break, there may be more to send than a spool has room for.
            if self.is_unfinished {
                source.running_pass(&mut outlet)?;
            }
            outlet.spool = Some(Spool::new(&self.scratch));
            let mut passes = Passes { source, outlet: &mut outlet, scans: Vec::new() };
            if passes.catch_up()? || passes.outlet.changes > 0 || self.is_unfinished {
                passes.reach_moment(freeze, self.max_pause, &mut round)?;
            } else {
                round.is_idle = true;
            }
        }
        let moment = i64::try_from(round.moment.as_nanosecond()).map_err(io::Error::other)?;
        source.end(End { moment, is_idle: round.is_idle, is_last, digest: Vec::new() }, &mut outlet)?;
        let Record::Done(()) = self.link.take()? else { return Err(invalid().into()) };
        Ok(Round { bytes: self.link.sent() - sent, ..round })
    }
}

/// The passes into one spool.
struct Passes<'p, 'o, 'a> {
    source: &'p mut Source,
    outlet: &'p mut Outlet<'o, 'a>,
    /// For each volume, whether the last pass was over everything.
    scans: Vec<bool>,
}

impl Passes<'_, '_, '_> {
    /// Each pass copies what has changed during the one before. Returns whether a tree was seen to change under the last.
    fn catch_up(&mut self) -> io::Result<bool> {
        let (mut previous, mut count) = (Duration::MAX, 0);
        loop {
            let (began, written, progress) = (Instant::now(), self.outlet.written, self.outlet.progress);
            let changed = self.source.take(Writers::Running)?;
            let is_overtaken = self.source.pass(&changed, Mode::Running, self.outlet)?;
            self.scans = changed.iter().map(|changed| *changed == Changed::Everything).collect();
            // Another pass would read a large file with a few changes all over again.
            let has_mostly_read = (self.outlet.written - written) * 2 < self.outlet.progress - progress;
            let took = began.elapsed();
            count += 1;
            if took < SHORT_PASS || took > previous / 4 * 3 || has_mostly_read || count == MAX_RUNNING_PASSES
            {
                return Ok(is_overtaken);
            }
            previous = took;
        }
    }

    /// Adds the frozen pass, and sends the spool whether or not that has succeeded.
    fn reach_moment(
        &mut self,
        freeze: &dyn Freeze,
        max_pause: Duration,
        round: &mut Round,
    ) -> Result<(), Failure> {
        let mut result = Ok(());
        for attempt in 1..=MAX_FREEZES {
            let (mut began, mut frozen) = (None, None);
            let thawed = freeze.while_frozen(&mut || {
                self.outlet.deadline = Some(*began.insert(Instant::now()) + max_pause);
                round.moment = Timestamp::now();
                frozen = Some(self.frozen_pass(attempt == MAX_FREEZES));
                Ok(())
            });
            self.outlet.deadline = None;
            round.pause += began.map_or(Duration::ZERO, |began| began.elapsed());
            result = match frozen {
                Some(Ok(Frozen::Complete)) => thawed,
                Some(Ok(Frozen::Declined)) => {
                    self.source.reset();
                    self.catch_up()?;
                    continue;
                }
                Some(Err(_)) if self.outlet.is_late => {
                    self.source.reset();
                    Err(io::Error::other(format!(
                        "reading the changed files would stop the application for more than {max_pause:?}"
                    )))
                }
                Some(Err(error)) => return Err(error.into()),
                Some(Ok(Frozen::Overtaken)) | None => {
                    thawed.and(Err(io::Error::other("a program that was not stopped writes to the volume")))
                }
            };
            break;
        }
        self.outlet.send_spool()?;
        self.source.send_clones(self.outlet)?;
        result.or_else(|error| {
            self.outlet.link.send(&Record::Progress(self.outlet.progress))?;
            Err(Failure::Postponed(error))
        })
    }

    fn frozen_pass(&mut self, may_scan: bool) -> io::Result<Frozen> {
        let changed = self.source.take(Writers::Stopped)?;
        let mut volumes = changed.iter().zip(&self.scans);
        if !may_scan && volumes.any(|(changed, was_scan)| *changed == Changed::Everything && !was_scan) {
            return Ok(Frozen::Declined);
        }
        let is_overtaken = self.source.pass(&changed, Mode::Frozen, self.outlet)?;
        Ok(if is_overtaken { Frozen::Overtaken } else { Frozen::Complete })
    }
}

/// How a frozen pass has ended.
enum Frozen {
    Complete,
    /// A tree has changed under it.
    Overtaken,
    /// Notifications were lost just now. The scan that replaces them can run while the application does.
    Declined,
}
