//! Seeded changes of a tree, and a description of it that shares no code with the copy.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::fs::{CWD, FallocateFlags, RenameFlags, XattrFlags};

const ATTRIBUTE: &str = "trusted.note";

pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % bound
    }
}

/// Tries one change, which often fails for a name that does not fit.
pub(super) fn change(root: &Path, random: &mut Random) -> io::Result<()> {
    let mut path =
        || (0..=random.below(3)).fold(root.to_owned(), |path, _| path.join(random.below(3).to_string()));
    let (one, other) = (path(), path());
    let open = || File::options().write(true).create(true).truncate(false).open(&one);
    let number = random.below(600_000);
    match random.below(24) {
        0 => fs::remove_dir_all(&one),
        1 | 2 => fs::remove_file(&one),
        3..=5 => fs::rename(&one, other),
        6 => Ok(rustix::fs::renameat_with(CWD, &one, CWD, other, RenameFlags::EXCHANGE)?),
        7..=9 => fs::hard_link(&one, other),
        10..=13 => fs::create_dir_all(&one),
        14 => symlink(format!("nowhere/{number}"), &one),
        15 => lchown(&one, Some(u32::from(number.to_le_bytes()[0])), None),
        16 => fs::set_permissions(&one, Permissions::from_mode(0o700 | u32::from(number.to_le_bytes()[0]))),
        17 if number.is_multiple_of(3) => Ok(rustix::fs::lremovexattr(&one, ATTRIBUTE)?),
        17 => Ok(rustix::fs::lsetxattr(&one, ATTRIBUTE, &number.to_be_bytes(), XattrFlags::empty())?),
        18 => open()?.set_len(number),
        19 => {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            Ok(rustix::fs::fallocate(open()?, flags, number, 1 + random.below(300_000))?)
        }
        _ => open()?.write_all_at(&random.below(1 << 30).to_be_bytes().repeat(999), number),
    }
}

pub(super) type Description = BTreeMap<PathBuf, String>;

/// All that a copy keeps of each file, and the first of its names.
pub(super) fn describe(root: &Path) -> Description {
    let (mut all, mut first_names, mut pending) = (Description::new(), HashMap::new(), vec![PathBuf::new()]);
    while let Some(name) = pending.pop() {
        let (path, mut content) = (root.join(&name), DefaultHasher::new());
        let it = path.symlink_metadata().unwrap();
        if it.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| name.join(entry.unwrap().file_name())));
            pending.sort();
        } else if it.is_file() {
            (fs::read(&path).unwrap(), it.nlink()).hash(&mut content);
        }
        let mut note = [0_u8; 8];
        rustix::fs::lgetxattr(&path, ATTRIBUTE, &mut note[..]).ok();
        let first = first_names.entry(it.ino()).or_insert_with(|| name.clone());
        let (link, time) = (path.read_link().ok(), it.modified().unwrap());
        all.insert(name, format!("{:?}", (it.mode(), it.uid(), time, note, link, first, content.finish())));
    }
    all
}

/// A process that keeps a file mapped.
pub(super) struct Mapping(Child);

impl Mapping {
    pub(super) fn new(file: &Path) -> Self {
        const WRITER: &str = "import mmap, os, sys; m = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
for line in sys.stdin: offset, byte = map(int, line.split()); m[offset] = byte; os.write(1, b'.')";
        let mut command = Command::new("python3");
        Self(
            command
                .args(["-c", WRITER])
                .arg(file)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        )
    }

    pub(super) fn write(&mut self, offset: u64, byte: u64) -> io::Result<()> {
        self.0.stdin.as_mut().unwrap().write_all(format!("{offset} {byte}\n").as_bytes())?;
        self.0.stdout.as_mut().unwrap().read_exact(&mut [0])
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        self.0.wait().unwrap();
    }
}
