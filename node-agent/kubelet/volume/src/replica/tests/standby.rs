//! Rounds between real directories. The copies are in memory, where thousands of syncs take no time.

use std::cell::{Cell, RefCell};
use std::fs;
use std::io;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use jiff::Timestamp;
use tempfile::{TempDir, tempdir_in};

use super::Line;
use super::trees::{Description, Mapping, Random, change, describe};
use crate::archive::Counters;
use crate::archive::tests::shell;
use crate::replica::*;

/// A freeze that is a closure.
struct With<F>(F);

impl<F: Fn(&mut dyn FnMut() -> io::Result<()>) -> io::Result<()>> Freeze for With<F> {
    fn while_frozen(&self, work: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        self.0(work)
    }
}

struct Unused;

impl Freeze for Unused {
    fn while_frozen(&self, work: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        work()
    }
}

/// Two volumes at both ends, and the faults to come.
struct Group {
    source: TempDir,
    target: TempDir,
    names: Vec<&'static str>,
    /// After so many steps, the receiver is abandoned.
    steps: AtomicU64,
    /// After so many bytes, the link is cut.
    bytes: AtomicU64,
    /// What the target's disk can take.
    room: AtomicU64,
}

fn spend(budget: &AtomicU64, amount: u64) -> io::Result<()> {
    let spent = budget.try_update(Relaxed, Relaxed, |left| left.checked_sub(amount));
    spent.map(drop).map_err(|_| io::Error::other("the test's fault"))
}

impl Group {
    fn new(script: &str) -> Self {
        let (source, target) = (tempdir_in("/var/tmp").unwrap(), tempdir_in("/dev/shm").unwrap());
        shell(target.path(), "mkdir a b state");
        shell(source.path(), &format!("mkdir a b; {script}"));
        let [steps, bytes, room] = [u64::MAX; 3].map(AtomicU64::new);
        Self { source, target, names: vec!["a", "b"], steps, bytes, room }
    }

    fn volumes(&self, end: &TempDir) -> Vec<Volume> {
        self.names
            .iter()
            .map(|name| Volume { name: (*name).to_owned(), root: end.path().join(name) })
            .collect()
    }

    fn state(&self) -> PathBuf {
        self.target.path().join("state")
    }

    fn describe(&self, end: &TempDir) -> Vec<Description> {
        self.volumes(end).iter().map(|volume| describe(&volume.root)).collect()
    }

    #[track_caller]
    fn assert_equal(&self) {
        assert_eq!(self.describe(&self.target), self.describe(&self.source));
        assert_eq!(shell(self.target.path(), "ls . state"), r".:\na\nb\nstate\n\nstate:\nmoment\n");
    }

    fn receive(&self, link: &UnixStream) -> io::Result<()> {
        let counters = Counters::default();
        let mut receiver =
            Receiver::open(&self.volumes(&self.target), &self.state(), "label", &counters, (link, link))?;
        let check_room =
            |root: &Path, needed: crate::usage::Usage| match needed.bytes > self.room.load(Relaxed) {
                true if root != self.state() => Err(io::Error::other("the disk is full")),
                true | false => Ok(()),
            };
        (0..10_000).try_for_each(|_| receiver.next_in_steps(&check_room, &|| spend(&self.steps, 1)).map(drop))
    }

    fn connected<T>(&self, rounds: impl FnOnce(&mut Sender<'_>) -> T) -> T {
        let result = std::thread::scope(|scope| {
            let (near, far) = UnixStream::pair().unwrap();
            scope.spawn(move || eprintln!("the receiver has ended: {:?}", self.receive(&far)));
            let line = Line(&near, |bytes: &mut [u8]| {
                spend(&self.bytes, bytes.len() as u64).inspect_err(|_| near.shutdown(Shutdown::Both).unwrap())
            });
            rounds(
                &mut Sender::connect(&self.volumes(&self.source), self.source.path(), (&near, line)).unwrap(),
            )
        });
        [&self.steps, &self.bytes].iter().for_each(|budget| budget.store(u64::MAX, Relaxed));
        result
    }

    /// Recovers, and returns whether the copies have the state `new` and not `old`. A round that began at `began` has failed.
    #[track_caller]
    fn has_advanced(&self, began: Timestamp, old: &[Description], new: &[Description]) -> bool {
        let has_advanced = recover(&self.state()).unwrap().unwrap().moment >= began;
        assert_eq!(self.describe(&self.target), if has_advanced { new } else { old });
        has_advanced
    }
}

#[test]
fn a_receiver_that_is_abandoned_at_any_step_has_one_moment_in_all_volumes() {
    let mut outcomes = Vec::new();
    for steps in 0..1000 {
        let group = Group::new(
            "cd a; mkdir -p d/e x; seq 99999 >d/rows; seq 9 >d/e/f; seq 5 >x/g; seq 7 >../b/log; ln d/rows same",
        );
        let source = group.source.path();
        let freeze = With(|work: &mut dyn FnMut() -> io::Result<()>| {
            shell(
                source,
                "cd a; mv x t; mv moved x; mv t moved; rm same; ln x/f same; echo 1 >>same; seq 3 >../b/log",
            );
            work()
        });
        let (old, began, result) = group.connected(|sender| {
            sender.round(&Unused, false).unwrap();
            let (old, began) = (group.describe(&group.source), Timestamp::now());
            shell(source, "cd a; echo 1 >>same; mv d/e moved; mv d/rows x/g; rmdir d; ln -s x d; mv ../b/log ../b/log.1; : >../b/log");
            group.steps.store(steps, Relaxed);
            (old, began, sender.round(&freeze, false))
        });
        if result.is_ok() {
            group.assert_equal();
            outcomes.dedup();
            return assert_eq!(outcomes, [false, true]);
        }
        outcomes.push(group.has_advanced(began, &old, &group.describe(&group.source)));
    }
    panic!("the round never ended");
}

#[test]
fn random_changes_and_faults_leave_the_stated_moment() {
    let seeds = std::env::var("LITEK8S_SEEDS").map_or(2, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        eprintln!("seed {seed}");
        let group = Group::new("truncate -s 1M a/db");
        let (random, mapping) =
            (RefCell::new(Random(seed)), RefCell::new(Mapping::new(&group.source.path().join("a/db"))));
        let below = |bound| random.borrow_mut().below(bound);
        let mutate = || {
            for _ in 0..below(30) {
                let root = group.source.path().join(if below(4) == 0 { "b" } else { "a" });
                change(&root, &mut random.borrow_mut()).ok();
            }
            mapping.borrow_mut().write(below(4) << 18, below(256)).unwrap();
        };
        let frozen = RefCell::new(Vec::new());
        let freeze = With(|work: &mut dyn FnMut() -> io::Result<()>| {
            mutate();
            work()?;
            frozen.replace(group.describe(&group.source));
            mutate();
            if below(8) == 0 { Err(io::Error::other("thawed too early")) } else { Ok(()) }
        });
        for _ in 0..12 {
            let (old, began) = group.connected(|sender| {
                sender.round(&Unused, false).unwrap();
                group.assert_equal();
                let (budget, bound) =
                    if below(3) == 0 { (&group.bytes, 30_000) } else { (&group.steps, 400) };
                budget.store(below(bound), Relaxed);
                let mut old = group.describe(&group.source);
                for _ in 0..1000 {
                    let began = Timestamp::now();
                    mutate();
                    sender.max_pause = if below(4) == 0 {
                        Duration::from_micros(below(20_000))
                    } else {
                        Duration::from_secs(600)
                    };
                    match sender.round(&freeze, false) {
                        Ok(round) if round.is_idle => assert_eq!(group.describe(&group.source), old),
                        Ok(round) => {
                            old = frozen.borrow().clone();
                            assert_eq!(group.describe(&group.target), old);
                            assert!(round.moment >= began);
                        }
                        Err(_) if sender.is_broken() => return (old, began),
                        Err(error) => {
                            let causes = ["thawed too early", "would stop the application"];
                            assert!(causes.iter().any(|cause| error.to_string().contains(cause)), "{error}");
                        }
                    }
                }
                panic!("the fault never came");
            });
            group.has_advanced(began, &old, &frozen.borrow());
        }
    }
}

#[test]
fn a_tree_that_changes_during_the_passes_is_copied_as_it_was_frozen() {
    let (group, running, is_done) = (Group::new(":"), Mutex::new(()), AtomicBool::new(false));
    let (root, frozen) = (group.source.path().join("a"), RefCell::new(None));
    let freeze = With(|work: &mut dyn FnMut() -> io::Result<()>| {
        let _frozen = running.lock().unwrap();
        work().map(|()| _ = frozen.replace(Some(group.describe(&group.source))))
    });
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut random = Random(7);
            for _ in (0..100_000).take_while(|_| !is_done.load(Relaxed)) {
                drop(running.lock().map(|_running| change(&root, &mut random)));
                std::thread::sleep(Duration::from_micros(50));
            }
        });
        group.connected(|sender| {
            let mut compared = 0;
            for _ in 0..1_000_000 {
                sender.round(&freeze, false).unwrap();
                if let Some(frozen) = frozen.take() {
                    assert_eq!(group.describe(&group.target), frozen);
                    compared += 1;
                }
                if compared == 40 {
                    break;
                }
            }
            is_done.store(true, Relaxed);
            assert_eq!(compared, 40);
        });
    });
}

#[test]
fn a_round_costs_what_has_changed() {
    let group = Group::new(
        "cd a; mkdir -p wal d/many; head -c 20M /dev/urandom >d/db; head -c 1M /dev/urandom >wal/1; touch d/many/{1..500}",
    );
    let freezes = Cell::new(0);
    let freeze = With(|work: &mut dyn FnMut() -> io::Result<()>| {
        freezes.update(|count| count + 1);
        shell(group.source.path(), "echo frozen | dd of=$(ls a/*/db) bs=1M seek=15 conv=notrunc");
        work()
    });
    let rounds = |sender: &mut Sender<'_>| {
        assert!(sender.round(&Unused, false).unwrap().bytes > 21 << 20);
        for script in
            ["mv wal/1 wal/2; echo x | dd of=wal/2 conv=notrunc", "mv d e", "ln wal/2 wal/1; : >e/many/new"]
        {
            shell(&group.source.path().join("a"), script);
            let round = sender.round(&freeze, false).unwrap();
            assert!(round.bytes < 20_000 && !round.is_idle, "{script}: {round:?}");
            group.assert_equal();
        }
        let (stored, before) = (recover(&group.state()).unwrap().unwrap(), freezes.get());
        let idle = sender.round(&freeze, false).unwrap();
        assert!(idle.is_idle && idle.bytes < 50 && idle.moment > stored.moment && freezes.get() == before);
        assert_eq!(recover(&group.state()).unwrap().unwrap(), stored);
        let last = sender.round(&freeze, true).unwrap();
        assert_eq!((recover(&group.state()).unwrap().unwrap().moment, freezes.get()), (last.moment, before));
    };
    group.connected(rounds);
    assert!(group.connected(|sender| sender.round(&Unused, false).unwrap().bytes) < 1000);
}

#[test]
fn an_adopted_directory_needs_no_copy_and_a_full_disk_keeps_its_moment() {
    let mut group = Group::new("head -c 2M /dev/urandom >a/db; seq 9 >b/other");
    group.names.pop();
    shell(group.target.path(), &format!("cp -a {}/a .", group.source.path().display()));
    let (old, adopted) = (group.describe(&group.source), Timestamp::now());
    adopt(&group.state(), &group.volumes(&group.target), "adopted", adopted).unwrap();
    group.names.push("b");
    shell(group.source.path(), "head -c 20M /dev/urandom >a/large; echo more >>a/db");
    group.room.store(17 << 20, Relaxed);
    group.connected(|sender| sender.round(&Unused, false).unwrap_err());
    let (stored, volumes) = (recover(&group.state()).unwrap().unwrap(), group.volumes(&group.target));
    assert_eq!(
        (stored.moment, stored.covers(&volumes[0]), stored.covers(&volumes[1])),
        (adopted, true, false)
    );
    assert_eq!(describe(&volumes[0].root), old[0]);

    fs::remove_file(group.source.path().join("a/large")).unwrap();
    assert!(group.connected(|sender| sender.round(&Unused, false).unwrap().bytes) < 10_000);
    group.assert_equal();
    shell(group.target.path(), "mv a named; mkdir a");
    let stored = recover(&group.state()).unwrap().unwrap();
    let named = Volume { root: group.target.path().join("named"), ..volumes[0].clone() };
    assert_eq!([&named, &volumes[0], &volumes[1]].map(|volume| stored.covers(volume)), [true, false, true]);
}

#[test]
fn an_empty_directory_in_the_place_of_a_volume_does_not_empty_its_standby() {
    let group = Group::new("seq 9 >a/rows");
    let (old, began) = group.connected(|sender| {
        sender.round(&Unused, false).unwrap();
        let before = (group.describe(&group.source), Timestamp::now());
        shell(group.source.path(), "mv a away; mkdir a");
        let error = sender.round(&Unused, false).unwrap_err();
        assert!(error.to_string().contains("has taken its place") && sender.is_broken(), "{error}");
        before
    });
    assert!(!group.has_advanced(began, &old, &[]));
}

#[test]
fn a_freeze_that_is_too_long_is_given_up_and_the_next_round_continues() {
    let group = Group::new("seq 99999 >a/rows; seq 9 >b/log");
    let freeze = With(|work: &mut dyn FnMut() -> io::Result<()>| {
        shell(group.source.path(), "seq 5 >>a/rows; mv b/log b/log.1");
        work()
    });
    group.connected(|sender| {
        sender.round(&Unused, false).unwrap();
        let old = group.describe(&group.source);
        shell(group.source.path(), "seq 3 >a/new");
        sender.max_pause = Duration::ZERO;
        let error = sender.round(&freeze, false).unwrap_err();
        assert!(error.to_string().contains("would stop the application") && !sender.is_broken(), "{error}");
        assert_eq!(group.describe(&group.target), old);
        sender.max_pause = MAX_PAUSE;
        assert!(sender.round(&Unused, false).unwrap().bytes < 20_000);
    });
    group.assert_equal();
}
