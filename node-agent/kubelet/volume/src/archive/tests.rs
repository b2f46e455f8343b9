//! Archives on a real file system. Owners and devices need root.

use std::fs;
use std::process::Command;

use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};
use tempfile::{TempDir, tempdir};

use super::format::{Metadata, Name};
use super::*;

/// `user::rwx,user:7:r--,group::r-x,mask::r-x,other::---`, as the kernel takes it.
pub(crate) const ACL: &[u8] =
    b"\x02\0\0\0\x01\0\x07\0\xff\xff\xff\xff\x02\0\x04\0\x07\0\0\0\x04\0\x05\0\xff\xff\xff\xff\
    \x10\0\x05\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";

pub(crate) fn shell(directory: &Path, script: &str) -> String {
    let output = Command::new("bash").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout.escape_ascii().to_string()
}

pub(crate) fn tree(script: &str) -> TempDir {
    let root = tempdir().unwrap();
    shell(root.path(), script);
    root
}

fn packed(root: &TempDir) -> Vec<u8> {
    let mut stream = Vec::new();
    send(root.path(), &mut stream).unwrap();
    stream
}

fn unpack(mut stream: &[u8], parent: &TempDir) -> io::Result<()> {
    receive(&mut stream, &parent.path().join("data"), &|_| Ok(()), &Counters::default())
}

#[test]
fn a_copy_has_all_that_its_source_has() {
    let source = tree(
        r"mkdir -p a/b empty; seq 99999 >a/rows; ln a/rows a/b/same; ln a/rows third; ln -s nowhere link; ln link a/link
        mkfifo fifo; mknod null c 1 3; touch $'\xff\n' ping; truncate -s 1T holes; echo x >>holes; truncate -s 2T holes
        chown -h 70000:8 a a/rows link ping .; chmod 6750 a/rows; chmod 3500 a; touch -hd @-1.5 a link fifo
        for _ in {1..40}; do name=$(printf %0200d 0); mkdir $name; cd $name; done; echo deep >deep",
    );
    let attributes: [(&str, &str, &[u8]); 5] = [
        ("a", "system.posix_acl_default", ACL),
        ("third", "system.posix_acl_access", ACL),
        (".", "user.empty", b""),
        ("link", "trusted.note", b"\0\xff"),
        ("ping", "security.capability", b"\x01\0\0\x02\0\x20\0\0\0\0\0\0\0\0\0\0\0\0\0\0"),
    ];
    for (file, name, value) in attributes {
        lsetxattr(source.path().join(file), name, value, XattrFlags::empty()).unwrap();
    }
    let parent = tempdir().unwrap();
    lsetxattr(parent.path(), "system.posix_acl_default", ACL, XattrFlags::empty()).unwrap();
    unpack(&packed(&source), &parent).unwrap();

    let copy = parent.path().join("data");
    let describe =
        r"find . -printf '%d %f %M %U %G %n %T@ %l\n' | sort; cksum third; stat -c '%s %b %t %T' holes null";
    assert_eq!(shell(&copy, describe), shell(source.path(), describe));
    for (file, name, value) in attributes {
        let mut found = [0_u8; 64];
        let length = lgetxattr(copy.join(file), name, &mut found[..]).unwrap();
        assert_eq!(&found[..length], value, "{name}");
    }
}

#[test]
fn the_archive_of_a_release_is_unpacked_whole() {
    let source = tree(
        "mkdir a; seq 99 >a/rows; ln a/rows same; ln -s nowhere link; mkfifo fifo; truncate -s 1M holes; echo x >>holes
        chown -hR 70000:8 .; chmod -R 750 .; find . -exec touch -hd @1000 {} +",
    );
    let parent = tempdir().unwrap();
    let released = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../compat/releases/move-archive.bin");
    unpack(&fs::read(released).unwrap(), &parent).unwrap();
    let describe = r"find . -printf '%p %M %U %G %n %T@ %l\n' | sort; cksum same holes";
    assert_eq!(shell(&parent.path().join("data"), describe), shell(source.path(), describe));
}

#[test]
fn a_stream_that_is_cut_or_damaged_is_refused() {
    let mut stream = packed(&tree("echo precious >rows"));
    // Later cuts sync the disk, which is slow.
    for length in (0..stream.len() - 46).chain([stream.len() - 1]) {
        assert!(unpack(&stream[..length], &tempdir().unwrap()).is_err(), "{length}");
    }
    let at = stream.windows(8).position(|bytes| bytes == b"precious").unwrap();
    stream[at] ^= 1;
    assert!(unpack(&stream, &tempdir().unwrap()).unwrap_err().to_string().contains("differs"));
}

#[test]
fn the_digest_ignores_only_how_zeros_are_stored() {
    let digest = |change: &str| {
        let root = tree(&format!("echo x >a; truncate -s 1M a; ln a b; {change}; touch -d @1 . *"));
        pack::run(root.path(), &mut Writer::new(&mut io::sink()).unwrap(), &AtomicU64::default()).unwrap()
    };
    assert_eq!(digest("dd if=/dev/zero of=a bs=4k seek=9 count=9 conv=notrunc"), digest(":"));
    for change in ["rm b; cp a b", "mv b c", "chown 1 a", "chmod +x a", "truncate -s 2M a", "mkdir c"] {
        assert_ne!(digest(change), digest(":"), "{change}");
    }
}

#[test]
fn a_write_during_the_copy_fails_it() {
    /// Adds to a file of the tree whenever the sender writes.
    struct Appending(File, Vec<u8>);
    impl Write for Appending {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.write_all(b"row").and_then(|()| self.1.write(bytes))
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let source = tempdir().unwrap();
    let mut out = Appending(File::create(source.path().join("log")).unwrap(), Vec::new());
    send(source.path(), &mut out).unwrap_err();
    assert!(unpack(&out.1, &tempdir().unwrap()).unwrap_err().to_string().contains("has changed"));
}

#[test]
fn no_stream_writes_outside_of_its_root() {
    let outside = tree("echo precious >rows");
    let (directory, rows) =
        (outside.path().display().to_string(), outside.path().join("rows").display().to_string());
    let name = |name: &str| Name { name: name.into(), link: Some(1), special: None };
    let file = |text: &str| Record::File(name(text));
    let symlink = |target: &str| {
        let metadata = Metadata { mode: 0o120_777, uid: 9, target: target.into(), ..Metadata::default() };
        Record::File(Name { special: Some(metadata), ..name("link") })
    };
    let close = || Record::Close(Metadata::default());
    let describe = || shell(outside.path(), "find . -printf '%p %C@ %M %U %s %n'");
    let before = describe();
    for records in [
        vec![file("../new")],
        vec![file(&format!("{directory}/new"))],
        vec![Record::Enter("..".into()), file("new")],
        vec![close(), file("new")],
        vec![symlink(&directory), file("link/new")],
        vec![symlink(&directory), Record::Enter("link".into()), file("new")],
        vec![symlink(&rows), file("link")],
        vec![symlink(&rows), Record::Link(name("hard")), file("hard")],
    ] {
        let (mut stream, parent) = (Vec::new(), tempdir().unwrap());
        let mut writer = Writer::new(&mut stream).unwrap();
        for record in [Record::Size(Size::default())].into_iter().chain(records).chain([close()]) {
            writer.put(record).unwrap();
        }
        assert!(unpack(&stream, &parent).is_err() && !fs::exists(parent.path().join("new")).unwrap());
        assert_eq!(describe(), before);
    }
}
