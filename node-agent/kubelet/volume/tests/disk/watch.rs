//! A watch names every change, also those for which inotify has no event, and falls silent when nothing changes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use litek8s_volume::changes::{self, CLOCK_TICK, Change, Changed, Subscription, Watch, Writers};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

use super::mirror::{change, directories};
use super::{isolated, put, unshared};

fn subscribe(root: &Path) -> Subscription {
    let mut subscription = Watch::shared(root).unwrap().subscribe();
    assert_eq!(subscription.take(Writers::Running).unwrap(), Changed::Everything);
    subscription
}

/// Takes until nothing is left. A watch would wait up to ten seconds before it reads `/proc` again, so this does that.
fn settle(subscription: &mut Subscription) {
    settle_with(subscription, || drop(changes::Unsettled::observe(Path::new("/")).unwrap()));
}

fn settle_with(subscription: &mut Subscription, before_take: fn()) {
    let is_silent = (0..1200).any(|_| {
        std::thread::sleep(2 * CLOCK_TICK);
        before_take();
        subscription.take(Writers::Running).unwrap().is_empty()
    });
    assert!(is_silent, "{:?}", subscription.take(Writers::Running));
}

/// The changes as a freeze finds them. A subtree ends with a slash.
fn frozen(subscription: &mut Subscription) -> Vec<String> {
    let show = |it: &Change| format!("{}{}", it.path.display(), if it.is_subtree { "/" } else { "" });
    match subscription.take(Writers::Stopped).unwrap() {
        Changed::Everything => vec!["everything".to_owned()],
        Changed::Paths(changes) => changes.iter().map(show).collect(),
    }
}

/// Another process, which runs lines of Python in a directory.
struct Writer(Child);

impl Writer {
    fn start(directory: &Path) -> Self {
        let script =
            "import ctypes as c, mmap, os, sys\nfor line in sys.stdin: exec(line); print('done', flush=True)";
        let mut command = Command::new("python3");
        command.args(["-c", script]).current_dir(directory).stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(command.spawn().unwrap())
    }

    fn run(&mut self, line: &str) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{line}").unwrap();
        let mut answer = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut answer).unwrap();
        assert_eq!(answer, "done\n", "{line}");
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.wait().unwrap();
    }
}

/// Maps `file` as `m`, and keeps no descriptor.
const MAP: &str = "libc = c.CDLL(None); libc.mmap.restype = c.c_void_p; f = os.open('file', os.O_RDWR); \
                   m = (c.c_char * 1).from_address(libc.mmap(None, c.c_size_t(1), 3, 1, f, c.c_long(0))); os.close(f)";

#[test]
fn each_reader_gets_each_change_and_reading_is_none() {
    let (_root, source, _) = directories();
    ["a/file", "a/other", "cold"].iter().for_each(|name| put(&source.join(name), "0"));
    let mut readers = [subscribe(&source), subscribe(&source)];
    readers.iter_mut().for_each(settle);
    fs::read(source.join("cold")).unwrap();
    put(&source.join("a/file"), "1");
    fs::remove_file(source.join("a/other")).unwrap();
    for reader in &mut readers {
        assert_eq!(frozen(reader), ["a", "a/file", "a/other"]);
    }
    readers.iter_mut().for_each(|reader| settle_with(reader, || {}));
    readers[0].reset();
    assert_eq!(readers.each_mut().map(frozen), [vec!["everything"], vec![]]);
}

#[test]
fn writes_through_a_mapping_are_named_and_an_idle_mapping_is_not() {
    for is_mapped_first in [true, false] {
        let (_root, source, _) = directories();
        put(&source.join("file"), "0");
        let (mut writer, map) = (Writer::start(&source), format!("{MAP}; m[0] = 1"));
        writer.run(if is_mapped_first { &map } else { "pass" });
        let mut subscription = subscribe(&source);
        if !is_mapped_first {
            settle(&mut subscription);
            writer.run(&map);
        }
        for round in 2..5 {
            // The page is dirty, so this write sets no time.
            assert_eq!(frozen(&mut subscription), ["file"]);
            writer.run(&format!("m[0] = {round}"));
            assert_eq!(frozen(&mut subscription), ["file"]);
            settle(&mut subscription);
            assert!(frozen(&mut subscription).is_empty());
            writer.run("m[0] = 1");
        }
    }
}

#[test]
fn a_mapping_is_followed_through_renames_and_the_loss_of_its_name() {
    let (_root, source, _) = directories();
    put(&source.join("a/file"), "0");
    let (mut writer, mut subscription) = (Writer::start(&source.join("a")), subscribe(&source));
    writer.run(MAP);
    for step in [
        "os.rename('../a', '../b')",
        "os.link('file', 'link')",
        "os.remove('file'); os.rename('link', 'file')",
    ] {
        writer.run(step);
        settle(&mut subscription);
        writer.run("m[0] = 1");
        assert!(frozen(&mut subscription).contains(&"b/file".to_owned()), "{step}");
    }
}

#[test]
fn a_mapping_on_a_tmpfs_counts_as_changed_until_it_is_gone() {
    isolated(|root| {
        let root = root.join("memory");
        fs::create_dir(&root).unwrap();
        rustix::mount::mount("tmpfs", &root, "tmpfs", rustix::mount::MountFlags::empty(), None).unwrap();
        put(&root.join("file"), "0");
        let (mut writer, mut subscription) = (Writer::start(&root), subscribe(&root));
        settle(&mut subscription);
        writer.run(&format!("{MAP}; m[0]"));
        for _ in 0..3 {
            std::thread::sleep(2 * CLOCK_TICK);
            subscription.take(Writers::Running).unwrap();
            writer.run("m[0] = 1");
            assert_eq!(frozen(&mut subscription), ["file"]);
        }
        drop(writer);
        settle(&mut subscription);
    });
}

#[test]
fn asynchronous_writes_are_named_and_direct_ones_for_as_long_as_they_may_be_in_flight() {
    // io_setup(2), io_submit(2) with one IOCB_CMD_PWRITE, and io_getevents(2).
    const SETUP: &str = "import platform, struct; call = c.CDLL(None).syscall; ring = c.c_ulong(); \
        setup, submit, reap = {'x86_64': (206, 209, 208), 'aarch64': (0, 2, 4)}[platform.machine()]; \
        assert call(setup, 1, c.byref(ring)) == 0; page = mmap.mmap(-1, 4096); at = c.addressof(c.c_char.from_buffer(page))";
    const WRITE: &str = "block = c.create_string_buffer(struct.pack('QIIHhIQQ24x', 0, 0, 0, 1, 0, f, at, 4096)); \
        one = c.c_long(1); assert call(submit, ring, one, c.byref(c.pointer(block))) == 1; \
        event = (c.c_int64 * 4)(); assert call(reap, ring, one, one, event, None) == 1 and event[2] == 4096";
    for flags in ["os.O_RDWR", "os.O_RDWR | os.O_DIRECT"] {
        let (_root, source, _) = directories();
        put(&source.join("file"), "0");
        let (mut writer, mut subscription) = (Writer::start(&source), subscribe(&source));
        writer.run(SETUP);
        settle(&mut subscription);
        writer.run(&format!("f = os.open('file', {flags})"));
        settle(&mut subscription);
        writer.run(WRITE);
        assert_eq!(frozen(&mut subscription), ["file"]);
        if flags.ends_with("DIRECT") {
            std::thread::sleep(2 * CLOCK_TICK);
            changes::Unsettled::observe(&source).unwrap();
            subscription.take(Writers::Running).unwrap();
            assert_eq!(frozen(&mut subscription), ["file"]);
        } else {
            settle(&mut subscription);
        }
    }
}

#[test]
fn all_names_of_a_file_are_named_in_a_tree_too_large_to_search_each_time() {
    let (root, source, _) = directories();
    (0..1500).for_each(|number| put(&source.join(format!("cold/{number}")), ""));
    ["a/old", "a/single"].iter().for_each(|name| put(&source.join(name), "0"));
    fs::hard_link(source.join("a/old"), source.join("old")).unwrap();
    fs::hard_link(source.join("a/old"), root.path().join("outside")).unwrap();
    let mut subscription = subscribe(&source);
    settle(&mut subscription);
    put(&source.join("old"), "1");
    fs::remove_file(source.join("old")).unwrap();
    assert_eq!(frozen(&mut subscription), ["", "a/old", "old"]);
    settle(&mut subscription);
    fs::hard_link(source.join("a/single"), source.join("new")).unwrap();
    assert_eq!(frozen(&mut subscription), ["", "a/single", "new"]);
    settle(&mut subscription);
    put(&source.join("a/single"), "1");
    assert_eq!(frozen(&mut subscription), ["a/single", "new"]);
}

#[test]
fn directories_are_followed_when_they_are_made_renamed_and_moved_out() {
    let (root, source, _) = directories();
    let mut subscription = subscribe(&source);
    put(&source.join("a/b/c/file"), "0");
    assert_eq!(frozen(&mut subscription), ["", "a/"]);
    settle(&mut subscription);
    fs::rename(source.join("a/b"), source.join("b")).unwrap();
    assert_eq!(frozen(&mut subscription), ["", "a", "a/b/", "b/"]);
    settle(&mut subscription);
    put(&source.join("b/c/file"), "1");
    assert_eq!(frozen(&mut subscription), ["b/c/file"]);
    fs::rename(source.join("b"), root.path().join("out")).unwrap();
    settle(&mut subscription);
    put(&root.path().join("out/c/file"), "2");
    assert!(frozen(&mut subscription).is_empty());
}

#[test]
fn a_missing_root_is_an_error_and_a_replaced_one_is_scanned() {
    let (root, source, _) = directories();
    let mut subscription = subscribe(&source);
    fs::rename(&source, root.path().join("old")).unwrap();
    assert_eq!(subscription.take(Writers::Running).unwrap_err().kind(), std::io::ErrorKind::NotFound);
    for _ in 0..2 {
        fs::create_dir(&source).unwrap();
        assert_eq!(subscription.take(Writers::Running).unwrap(), Changed::Everything);
        put(&source.join("file"), "0");
        assert_eq!(frozen(&mut subscription), ["", "file"]);
        // The next directory may get the same inode.
        fs::remove_dir_all(&source).unwrap();
    }
}

#[test]
fn a_tree_that_needs_more_than_half_of_the_watches_is_scanned_and_keeps_none() {
    unshared(&["--user", "--map-root-user"], |scratch| {
        // The limit of this user namespace only.
        fs::write("/proc/sys/user/max_inotify_watches", "20").unwrap();
        let directories: Vec<PathBuf> =
            (0..20).map(|number| scratch.join(format!("tree/{number}"))).collect();
        directories[..12].iter().for_each(|path| fs::create_dir_all(path).unwrap());
        let mut subscription = subscribe(&scratch.join("tree"));
        assert_eq!(subscription.take(Writers::Running).unwrap(), Changed::Everything);
        assert_eq!(frozen(&mut subscription), ["everything"]);
        let pod = inotify::init(CreateFlags::CLOEXEC).unwrap();
        for path in &directories {
            fs::create_dir_all(path).unwrap();
            inotify::add_watch(&pod, path, WatchFlags::CREATE).unwrap();
        }
        // Now the kernel refuses even one.
        assert_eq!(frozen(&mut subscribe(&directories[0])), ["everything"]);
    });
}

#[test]
fn reading_more_files_than_are_remembered_hides_no_mapping() {
    let (_root, source, _) = directories();
    let files: Vec<PathBuf> = (0..9000).map(|number| source.join(number.to_string())).collect();
    files.iter().chain([&source.join("file")]).for_each(|path| fs::write(path, "0").unwrap());
    let (mut writer, mut subscription) = (Writer::start(&source), subscribe(&source));
    settle(&mut subscription);
    writer.run(MAP);
    files.iter().for_each(|path| drop(File::open(path).unwrap()));
    assert!(frozen(&mut subscription).is_empty());
    writer.run("m[0] = 1");
    assert_eq!(frozen(&mut subscription), ["file"]);
}

/// What a full scan sees of each file.
fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut files = BTreeMap::new();
    let visit = &mut |entry: &changes::Entry<'_>| {
        let (path, mut attribute) = (root.join(entry.path), [0_u8; 8]);
        let stat = path.symlink_metadata()?;
        rustix::fs::lgetxattr(&path, "user.a", &mut attribute[..]).ok();
        let all =
            (stat.ino(), stat.mode(), stat.uid(), stat.nlink(), stat.len(), stat.modified()?, attribute);
        files.insert(entry.path.to_owned(), format!("{all:?}"));
        Ok(())
    };
    changes::scan(root, Writers::Stopped, visit).unwrap();
    files
}

#[test]
fn random_changes_are_all_named_as_a_full_scan_finds_them() {
    let run = |mut seed: u32| {
        let (_root, source, _) = directories();
        let (mut subscription, mut before, mut differences) = (subscribe(&source), describe(&source), 0);
        for round in 0..150 {
            let mut named = Vec::new();
            let mut take = |writers| match subscription.take(writers).unwrap() {
                Changed::Paths(changes) => named.extend(changes),
                Changed::Everything => unreachable!("nothing has overflowed"),
            };
            // A take runs beside the writer, and another after it.
            std::thread::scope(|scope| {
                scope.spawn(|| (0..=round % 30).for_each(|_| drop(change(&source, &mut seed))));
                take(Writers::Running);
            });
            take(Writers::Stopped);
            let after = describe(&source);
            for path in before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path))
            {
                let covers = |it: &Change| it.path == *path || it.is_subtree && path.starts_with(&it.path);
                assert!(named.iter().any(covers), "round {round}: {path:?} is not in {named:?}");
                differences += 1;
            }
            before = after;
            if round % 10 == 0 {
                // Otherwise a search would name most files just for being recent.
                std::thread::sleep(2 * CLOCK_TICK);
                subscription.take(Writers::Running).unwrap();
            }
        }
        assert!(differences > 100);
        settle(&mut subscription);
    };
    std::thread::scope(|scope| (0..12).for_each(|seed| drop(scope.spawn(move || run(seed)))));
}

mod long {
    use super::*;

    #[test]
    fn one_change_among_a_million_files_is_one_path() {
        let (_root, source, _) = directories();
        (0..1_000_000).for_each(|number| put(&source.join(format!("{}/{number}", number / 100)), ""));
        let mut subscription = subscribe(&source);
        settle(&mut subscription);
        put(&source.join("7/700"), "1");
        assert_eq!(frozen(&mut subscription), ["7/700"]);
    }
}
