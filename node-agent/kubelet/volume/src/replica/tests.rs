//! Both ends of a move on a real file system. Owners and devices need root.

mod released;
mod standby;
mod trees;

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::fs::{XattrFlags, lgetxattr, lremovexattr, lsetxattr};
use tempfile::tempdir;

use super::link::Link;
use super::patch::{Patch, remove_detached};
use super::record::{Chunk, Data, Entry, Open, Places, Record};
use super::*;
use crate::archive::Counters;
use crate::archive::format::Metadata;
use crate::archive::tests::{ACL, shell, tree};
pub(super) use trees::Random;
use trees::{Mapping, change};

/// Long enough for the times of a file to be relied on.
const SETTLE: Duration = Duration::from_millis(120);

/// Runs a pass, a last one for `true`, and returns the content that it has sent.
type Pass<'a> = &'a mut dyn FnMut(bool) -> io::Result<u64>;
/// Sees, and may change or refuse, the bytes that the source sends.
struct Line<'a, F>(&'a UnixStream, F);

impl<F: FnMut(&mut [u8]) -> io::Result<()>> Write for Line<'_, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut bytes = bytes.to_vec();
        self.1(&mut bytes).and_then(|()| self.0.write_all(&bytes)).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn connected<T>(
    [source, copy]: [&Path; 2],
    line: impl FnMut(&mut [u8]) -> io::Result<()> + Send,
    passes: impl FnOnce(Pass<'_>) -> T,
) -> T {
    std::thread::scope(|scope| {
        let ((near, far), counters) = (UnixStream::pair().unwrap(), Counters::default());
        scope.spawn(move || serve(source, &std::env::temp_dir(), false, &|| None, (&far, Line(&far, line))));
        let mut target = Target::open(copy, &counters, (&near, &near)).unwrap();
        passes(&mut |is_last| {
            target.request(is_last).and_then(|_| target.write(&|| Ok(())))?;
            Ok(counters.received.swap(0, Ordering::Relaxed))
        })
    })
}

#[track_caller]
fn assert_equal(both: [&Path; 2]) {
    let describe = r"find . -printf '%p %M %U %G %n %T@ %l\n' -type f -printf '%p %s\n' | sort | cksum
        find . -maxdepth 9 -type f -size -99M -exec cksum {} + | sort";
    assert_eq!(shell(both[1], describe), shell(both[0], describe));
}

#[test]
fn every_kind_of_change_is_followed() {
    let (outside, copy) = (tree("echo precious >rows"), tempdir().unwrap());
    let source = tree(&format!(
        r"mkdir -p a/b empty; seq 99999 >a/rows; ln a/rows a/b/same; ln a/rows third; ln -s {} out; ln out a/link
        mkfifo fifo; mknod null c 1 3; touch $'\xff\n'; truncate -s 1T holes; echo x >>holes; truncate -s 2T holes
        chown -h 70000:8 a a/rows out .; chmod 6750 a/rows; touch -hd @-1.5 a out fifo; mkdir x y; echo 1 >x/f; echo 2 >y/f
        for _ in {{1..40}}; do name=$(printf %0200d 0); mkdir $name; cd $name; done; echo deep >deep; ln deep too",
        outside.path().display()
    ));
    let both = [source.path(), copy.path()];
    lsetxattr(both[0].join("empty"), "system.posix_acl_default", ACL, XattrFlags::empty()).unwrap();
    lsetxattr(both[0], "user.note", b"x", XattrFlags::empty()).unwrap();
    let passes = |pass: Pass<'_>| {
        for change in [
            ":",
            "echo more >>third; mv x t; mv y x; mv t y; mv fifo empty; rm out; mkdir out; echo new >out/rows",
            "rm third; seq 5 >third; ln a/rows 0first; touch -r x/f t; echo 3 >x/f; touch -r t x/f",
            "rm -r a/b 000*; echo file >a/b; fallocate -p -o 4096 -l 300000 a/rows; chown -h 5 a/link; rm t; ln third t",
            "rm 0first; truncate -s 300 a/rows; rm -r y; ln -s x y; rm third; ln -s a third",
            "truncate -s 1M a/rows; echo -n end >>a/rows; : >t",
            "truncate -s 200 a/rows",
        ] {
            shell(both[0], change);
            std::thread::sleep(SETTLE);
            pass(false).expect(change);
            assert_equal(both);
        }
        let has_note = || lgetxattr(both[1], "user.note", &mut [0_u8; 8][..]).is_ok();
        assert!(has_note());
        lremovexattr(both[0], "user.note").unwrap();
        assert_eq!((pass(true).unwrap(), has_note()), (0, false));
    };
    connected(both, |_| Ok(()), passes);
    assert_eq!(shell(both[1], "stat -c %b holes"), shell(both[0], "stat -c %b holes"));
    assert_eq!(shell(outside.path(), "cat *"), r"precious\n");
}

#[test]
fn only_the_busy_block_of_a_mapped_file_is_sent_again() {
    let (source, copy) = (tree("head -c 8M /dev/urandom >db"), tempdir().unwrap());
    let (both, mut mapping) = ([source.path(), copy.path()], Mapping::new(&source.path().join("db")));
    mapping.write(5 << 20, 1).unwrap();
    std::thread::sleep(SETTLE);
    // After the block was read, and before the target's sync cleans its page: this write changes no time.
    let mut sent = 0;
    let line = move |bytes: &mut [u8]| {
        sent += bytes.len();
        if sent >> 20 == 6 { mapping.write(5 << 20, 2) } else { Ok(()) }
    };
    assert_eq!(
        connected(both, line, |pass| [false, true].map(|last| pass(last).unwrap())),
        [8 << 20, 8 << 10]
    );
    assert_equal(both);
}

#[test]
fn a_new_connection_continues_from_whatever_is_on_the_disk() {
    let (source, copy) =
        (tree("mkdir d; head -c 4M /dev/urandom | split -b 2M - d/; ln d/aa d/aa2"), tempdir().unwrap());
    let (both, mut left) = ([source.path(), copy.path()], (3_usize << 20) + 9999);
    let cut = |bytes: &mut [u8]| {
        left = left.saturating_sub(bytes.len());
        if left == 0 { Err(io::Error::other("cut")) } else { Ok(()) }
    };
    connected(both, cut, |pass| pass(false)).unwrap_err();
    // A power cut can keep size and time of a file without its content.
    shell(both[1], "touch -r d/aa stray; fallocate -p -l 16K d/aa; touch -r stray d/aa");
    // The packet that was cut held the end of a chunk.
    assert_eq!(connected(both, |_| Ok(()), |pass| pass(true)).unwrap(), (1 << 20) + (256 << 10) + (16 << 10));
    assert_equal(both);
}

#[test]
fn a_tree_that_changes_throughout_is_equal_once_it_rests() {
    let (source, copy, is_stopped) = (tempdir().unwrap(), tempdir().unwrap(), AtomicBool::new(false));
    let (both, mut random) = ([source.path(), copy.path()], Random(1));
    let mut change = move || change(both[0], &mut random);
    let passes = |pass: Pass<'_>| {
        let result = std::thread::scope(|scope| {
            scope.spawn(|| {
                (0..100_000).take_while(|_| !is_stopped.load(Ordering::Relaxed)).for_each(|_| drop(change()))
            });
            let result = (0..10).try_for_each(|_| pass(false).map(drop));
            is_stopped.store(true, Ordering::Relaxed);
            result
        });
        result.and_then(|()| pass(true))
    };
    connected(both, |_| Ok(()), passes).unwrap();
    assert_equal(both);
}

#[test]
fn damage_and_a_write_during_the_last_pass_fail_it() {
    for is_first in [true, false] {
        let (source, copy) = (tempdir().unwrap(), tempdir().unwrap());
        let damage = |bytes: &mut [u8]| {
            if let Some(at) = bytes.windows(8).position(|it| it == b"precious") {
                bytes[at] ^= 1;
            }
            Ok(())
        };
        let error = connected([source.path(), copy.path()], damage, |pass| {
            assert!(is_first || pass(false).is_ok());
            shell(source.path(), "echo precious >rows");
            pass(true).unwrap_err()
        });
        assert!(error.to_string().contains("differs"), "{error}");
    }
    let (source, copy) = (tempdir().unwrap(), tempdir().unwrap());
    let mut log = File::create(source.path().join("log")).unwrap();
    let error = connected(
        [source.path(), copy.path()],
        |_| log.write_all(b"row"),
        |pass| {
            pass(false).unwrap();
            pass(true).unwrap_err()
        },
    );
    assert!(error.to_string().contains("has changed"), "{error}");
}

#[test]
fn a_copy_that_was_finished_is_only_compared() {
    let (source, copy) =
        (tree("mkdir d; seq 99999 >d/rows; ln d/rows same; cp d/rows twin"), tempdir().unwrap());
    connected([source.path(), copy.path()], |_| Ok(()), |pass| pass(true)).unwrap();
    let compare = || {
        std::thread::scope(|scope| {
            let ((near, far), counters, root) =
                (UnixStream::pair().unwrap(), Counters::default(), source.path());
            scope.spawn(move || serve(root, &std::env::temp_dir(), true, &|| None, (&far, &far)));
            let mut target = Target::open(copy.path(), &counters, (&near, &near)).unwrap();
            [false, true]
                .into_iter()
                .try_for_each(|is_last| target.request(is_last).and_then(|_| target.compare()))
        })
    };
    compare().unwrap();
    shell(source.path(), "rm same; cp -a d/rows same");
    assert!(compare().unwrap_err().to_string().contains("differs"));
    assert_eq!(shell(copy.path(), "stat -c %h same"), r"2\n");
}

#[test]
fn text_is_compressed_and_noise_does_not_grow() {
    let sent = |bytes: Vec<u8>| {
        let (record, mut stream) = (Record::Chunk(Chunk { hashes: bytes, ..Chunk::default() }), Vec::new());
        Link::new((io::empty(), &mut stream), true, None).send(&record).unwrap();
        stream.push(7);
        let mut rest = stream.as_slice();
        assert!(Link::new((&mut rest, io::sink()), false, None).take().unwrap() == record);
        assert_eq!(rest, [7], "what follows is left to the caller");
        stream.len()
    };
    let mut noise = vec![0; 3 << 20];
    aws_lc_rs::rand::fill(&mut noise).unwrap();
    assert!(sent(noise.clone()) < noise.len() + 100);
    assert!(sent([&noise[..1 << 19], &b"a row ".repeat(500_000)].concat()) < 1 << 20);
    let bomb = zstd::bulk::compress(&vec![0; 1 << 20], 1).unwrap();
    let packet = [&(u32::try_from(bomb.len()).unwrap() | 1 << 31).to_be_bytes(), &bomb[..]].concat();
    for stream in [&packet[..], &[0x7f; 8]] {
        let error = Link::new((stream, io::sink()), false, None).take().err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}

#[test]
fn no_change_reaches_outside_of_the_copy() {
    let parent = tree(
        "mkdir copy outside; echo precious >outside/rows; cd copy; ln -s ../outside d; ln -s d/rows f; : >own",
    );
    let root = parent.path().join("copy");
    let entry = |place: &str, mode| Entry {
        place: place.into(),
        metadata: Metadata { mode, uid: 9, ..Metadata::default() },
    };
    let places = |from: &str, to: &str| Places { from: from.into(), to: to.into() };
    let open = |place: &str| Record::Open(Open { place: place.into(), size: 1 });
    let chunk =
        |offset| Record::Chunk(Chunk { writes: vec![Data { offset, bytes: vec![1] }], ..Chunk::default() });
    let describe = || shell(parent.path(), "find outside -printf '%p %C@ %M %U %s %n'; ls -I copy.detached");
    let before = describe();
    for records in [
        vec![open("f")],
        vec![open("d/rows")],
        vec![open("../outside/rows")],
        vec![chunk(0)],
        vec![open("own"), chunk(1 << 40)],
        vec![Record::Metadata(entry("f", 0o100_777))],
        vec![Record::Metadata(entry("d", 0o040_777))],
        vec![Record::Metadata(entry("..", 0o040_777))],
        vec![Record::Create(entry("d/new", 0o100_777))],
        vec![Record::Create(entry("../new", 0o040_777))],
        vec![Record::Create(entry("f", 0o100_777)), open("f")],
        vec![Record::Link(places("d/rows", "new"))],
        vec![Record::Link(places("../outside/rows", "new"))],
        vec![Record::Link(places("own", "d/new"))],
        vec![Record::Detach(places("d/rows", "/1"))],
        vec![Record::Detach(places("", "/1"))],
        vec![Record::Detach(places("own", "/../new"))],
        vec![Record::Detach(places("d", "/1")), Record::Link(places("/1/rows", "new"))],
    ] {
        let mut patch = Patch::open(&root).unwrap();
        let result = records.iter().try_for_each(|record| {
            let mut bytes = Vec::new();
            record.write(&mut bytes).unwrap();
            patch.apply(&Record::read(&mut bytes.as_slice())?)
        });
        remove_detached(&root).unwrap();
        assert!(result.is_err(), "{records:?}");
        assert_eq!(describe(), before);
    }
}
