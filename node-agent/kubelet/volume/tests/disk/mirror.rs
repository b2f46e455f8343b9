//! A mirror equals its source after the last update, whatever was done to the source during the earlier ones.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::{FileExt, MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use litek8s_volume::changes::{self, Baseline, CLOCK_TICK, Writers};
use litek8s_volume::mirror::Mirror;
use rustix::fs::{CWD, RenameFlags, XattrFlags, lgetxattr, lremovexattr, lsetxattr, renameat_with};

use super::{isolated, names, put, text};

/// Not in `/tmp`: on a tmpfs, every file counts as changed.
pub(super) fn directories() -> (tempfile::TempDir, PathBuf, PathBuf) {
    let root = tempfile::tempdir_in("/var/tmp").unwrap();
    let (source, scratch) = (root.path().join("source"), root.path().join("scratch"));
    fs::create_dir(&source).unwrap();
    (root, source, scratch)
}

fn finish(mirror: &mut Mirror) -> PathBuf {
    mirror.update(Writers::Stopped, &|| Ok(())).unwrap();
    mirror.finish(&mut |_, _| {}).unwrap()
}

fn assert_equal(source: &Path, copy: &Path) {
    let describe = |path: &Path| {
        let (stat, mut attribute) = (path.symlink_metadata().unwrap(), [0_u8; 8]);
        lgetxattr(path, "user.a", &mut attribute[..]).ok();
        let content = stat.is_file().then(|| (stat.nlink(), fs::read(path).unwrap()));
        (stat.mode(), stat.uid(), stat.mtime(), attribute, path.read_link().ok(), content)
    };
    assert!(describe(source) == describe(copy), "{}", source.display());
    if source.is_dir() {
        assert_eq!(names(source), names(copy), "{}", source.display());
        names(source).iter().for_each(|name| assert_equal(&source.join(name), &copy.join(name)));
    }
}

/// One operation on a few names. Many fail, since a name is missing or of another type.
pub(super) fn change(root: &Path, state: &mut u32) -> io::Result<()> {
    let mut below = |limit: u32| {
        *state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (*state >> 12) % limit
    };
    let [path, other] =
        [(); 2].map(|()| (0..=below(3)).fold(root.to_owned(), |path, _| path.join(below(3).to_string())));
    let (number, open) =
        (below(300_000), || File::options().write(true).create(true).truncate(false).open(&path));
    match below(17) {
        0..=2 => fs::create_dir_all(&path),
        3..=5 => open()?.write_all_at(&number.to_be_bytes(), number.into()),
        6 => open()?.set_len(number.into()),
        7 | 8 => fs::rename(&path, other),
        9 | 10 => fs::hard_link(&path, other),
        11 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
        12 => symlink("missing/target", &path),
        13 => lchown(&path, Some(number), None),
        14 => Ok(lsetxattr(&path, "user.a", &number.to_be_bytes(), XattrFlags::empty())?),
        15 => Ok(renameat_with(CWD, &path, CWD, other, RenameFlags::EXCHANGE)?),
        _ => Ok(lremovexattr(&path, "user.a")?),
    }
}

#[test]
fn changes_in_the_middle_of_updates_are_all_caught() {
    let run = |seed: u32| {
        let ((_root, source, scratch), state) = (directories(), Mutex::new(seed));
        let disturb = || change(&source, &mut state.lock().unwrap()).or(Ok(()));
        (0..200).try_for_each(|_| disturb()).unwrap();
        let mut mirror = Mirror::create(&source, &scratch, &Baseline::default(), &disturb).unwrap();
        for _ in 0..3 {
            std::thread::sleep(CLOCK_TICK);
            mirror.update(Writers::Running, &disturb).unwrap();
        }
        assert_equal(&source, &finish(&mut mirror));
    };
    std::thread::scope(|scope| (0..40).for_each(|seed| drop(scope.spawn(move || run(seed)))));
}

#[test]
fn the_last_update_examines_no_file_that_has_not_changed() {
    let (_root, source, scratch) = directories();
    (0..1500).for_each(|number| put(&source.join(number.to_string()), "0"));
    std::thread::sleep(2 * CLOCK_TICK);
    let stored = changes::scan(&source, Writers::Running, &mut |_| Ok(())).unwrap();
    let (mut mirror, steps) =
        (Mirror::create(&source, &scratch, &stored, &|| Ok(())).unwrap(), AtomicUsize::new(0));
    put(&source.join("1"), "1");
    fs::remove_file(source.join("2")).unwrap();
    drop(File::options().write(true).open(source.join("3")).unwrap());
    let count = || {
        steps.fetch_add(1, Ordering::Relaxed);
        Ok(())
    };
    mirror.update(Writers::Stopped, &count).unwrap();
    assert!(steps.into_inner() < 10);
    let root = mirror.finish(&mut |_, _| {}).unwrap();
    assert_eq!([text(&root.join("1")), text(&root.join("3"))], ["1", "\0"]);
    assert_eq!(names(&root), names(&source));
}

#[test]
fn a_directory_that_left_and_came_back_is_copied_by_the_scan_after_lost_events() {
    let (root, source, scratch) = directories();
    put(&source.join("directory/file"), "0");
    std::thread::sleep(2 * CLOCK_TICK);
    let mut mirror = Mirror::create(&source, &scratch, &Baseline::default(), &|| Ok(())).unwrap();
    fs::rename(source.join("directory"), root.path().join("away")).unwrap();
    mirror.update(Writers::Running, &|| Ok(())).unwrap();
    fs::remove_dir(&source).and_then(|()| fs::create_dir(&source)).unwrap();
    fs::rename(root.path().join("away"), source.join("directory")).unwrap();
    assert_equal(&source, &finish(&mut mirror));
}

#[test]
fn a_write_through_a_mapping_that_is_gone_by_the_freeze_is_caught() {
    catch_second_write("m[0] = 49; print(flush=True); input(); m[0] = 50");
}

#[test]
fn a_write_through_a_mapping_that_was_read_only_at_the_scan_is_caught() {
    catch_second_write("m[0] = 49; protect(1); print(flush=True); input(); protect(3); m[0] = 50");
}

/// `writes` is Python that writes to the mapping `m` before and after the first pass.
fn catch_second_write(writes: &str) {
    const SETUP: &str = "import ctypes as c, mmap
f = open('mapped', 'r+b'); m = mmap.mmap(f.fileno(), 0); at = c.byref(c.c_char.from_buffer(m))
def protect(how): assert c.CDLL(None).mprotect(at, c.c_size_t(1), how) == 0";
    let (_root, source, scratch) = directories();
    ["mapped", "cold"].iter().for_each(|name| put(&source.join(name), "0"));
    let mut writer = Command::new("python3")
        .args(["-c", &format!("{SETUP}\n{writes}")])
        .current_dir(&source)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    BufReader::new(writer.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    std::thread::sleep(2 * CLOCK_TICK);
    let stored = changes::scan(&source, Writers::Running, &mut |_| Ok(())).unwrap();
    let mut mirror = Mirror::create(&source, &scratch, &stored, &|| Ok(())).unwrap();
    writeln!(writer.stdin.as_mut().unwrap()).unwrap();
    assert!(writer.wait().unwrap().success());
    let root = finish(&mut mirror);
    assert_eq!([text(&root.join("mapped")), text(&root.join("cold"))], ["2", "\0"]);
}

#[test]
fn a_touch_after_a_tick_shows_on_a_disk_that_stores_whole_seconds() {
    isolated(|scratch| {
        let script = "mkdir disk; mkfs.ext4 -q -I 128 image 4M; mount -o loop image disk";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(scratch).status().unwrap().success());
        let (root, file) = (scratch.join("disk"), scratch.join("disk/file"));
        put(&file, "0");
        let before = file.metadata().unwrap();
        assert_eq!(before.ctime_nsec(), 0);
        changes::wait_for_tick(&root).unwrap();
        changes::scan(&root, Writers::Running, &mut |entry| entry.touch()).unwrap();
        assert!(file.metadata().unwrap().ctime() > before.ctime());
    });
}

#[test]
fn directories_keep_their_times_and_pass_on_no_default_acl() {
    let (_root, source, scratch) = directories();
    let files = ["plain/old", "shared/old", "shared/below/old"];
    files.iter().for_each(|name| put(&source.join(name), "0"));
    // Version 2, then the entries u::rwx, u:7:rwx, g::rwx, m::rwx and o::rwx.
    let entries = [1_u8, 2, 4, 16, 32].map(|tag| [tag, 0, 7, 0, 7, 0, 0, 0]);
    let acl = [&[2, 0, 0, 0], entries.as_flattened()].concat();
    lsetxattr(source.join("shared"), "system.posix_acl_default", &acl, XattrFlags::empty()).unwrap();
    for directory in ["", "plain", "shared", "shared/below"] {
        File::open(source.join(directory)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    let mut mirror = Mirror::create(&source, &scratch, &Baseline::default(), &|| Ok(())).unwrap();
    let root = finish(&mut mirror);
    assert_equal(&source, &root);
    let has = |path: &str, acl: &str| {
        lgetxattr(root.join(path), format!("system.posix_acl_{acl}"), &mut [0_u8; 64][..]).is_ok()
    };
    assert!(has("shared", "default") && !has("shared/below", "default"));
    assert!(!files.iter().any(|name| has(name, "access")));
}

#[test]
fn a_large_file_keeps_its_holes_and_gets_new_ones() {
    let (_root, source, scratch) = directories();
    let file = File::create(source.join("image")).unwrap();
    let write =
        |offsets: [u64; 3]| offsets.iter().for_each(|at| file.write_all_at(b"data", (at << 20) - 2).unwrap());
    write([1, 40, 80]);
    let mut mirror = Mirror::create(&source, &scratch, &Baseline::default(), &|| Ok(())).unwrap();
    file.set_len(0).unwrap();
    write([2, 35, 70]);
    let root = finish(&mut mirror);
    assert_equal(&source, &root);
    assert!(root.join("image").metadata().unwrap().blocks() < 4096);
}
