//! Encrypted directories without a replica: formats, damage, and crashes between the steps of a rotation.

use std::path::Path;

use litek8s_raft::disk::{Disk, MemoryDisk};
use litek8s_store::{Command, Entry, GroupResource, ObjectKey};

use super::*;
use crate::backup::sealed::PIECE;

const SNAPSHOT: &str = "snapshot-1.snap";

fn open(raw: &Arc<dyn Disk>, directory: &Path) -> EncryptedDisk {
    EncryptedDisk::open(raw.clone(), directory).unwrap()
}

fn memory() -> Arc<dyn Disk> {
    Arc::new(MemoryDisk::default())
}

fn entry(resource: &str) -> bytes::Bytes {
    let key = ObjectKey::new(GroupResource::new("", resource), "default", "a");
    let create = Command::Create { key, object: "marker".into(), claims: Vec::new() };
    let command = Command::Batch(vec![create]);
    Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command }.encode().into()
}

#[test]
fn snapshots_of_every_length_come_back_and_damaged_ones_do_not() {
    let (directory, raw) = (tempfile::tempdir().unwrap(), memory());
    let disk = open(&raw, directory.path());
    for length in [1, PIECE - 1, PIECE, PIECE + 1, 2 * PIECE] {
        let plain: Vec<u8> = b"marker!".iter().copied().cycle().take(length).collect();
        disk.replace(SNAPSHOT, &plain).unwrap();
        assert!(disk.read(SNAPSHOT).unwrap() == plain, "{length}");
        let stored = raw.read(SNAPSHOT).unwrap();
        assert_eq!(memchr::memmem::find(&stored, b"marker"), None);
        let flipped = [12, 20, stored.len() - 1].map(|at| {
            let mut damaged = stored.clone();
            damaged[at] ^= 1;
            damaged
        });
        let cut = stored.get(..keys::HEADER + PIECE + 16).filter(|cut| cut.len() < stored.len());
        for damaged in flipped.iter().map(Vec::as_slice).chain(cut) {
            raw.replace(SNAPSHOT, damaged).unwrap();
            assert_eq!(disk.read(SNAPSHOT).err().map(|error| error.kind()), Some(io::ErrorKind::InvalidData));
        }
    }
}

#[test]
fn an_existing_directory_is_encrypted_on_request_and_a_rotation_survives_restarts() {
    let (directory, raw) = (tempfile::tempdir().unwrap(), memory());
    let (directory, secret) = (directory.path(), entry("secrets"));
    raw.replace("identity", b"x").unwrap();
    assert_eq!(open(&raw, directory).seal(secret.clone()).unwrap(), secret);
    assert_eq!(std::fs::read_dir(directory).unwrap().count(), 0);

    open(&raw, directory).add_key(1).unwrap();
    let disk = open(&raw, directory);
    let sealed = disk.seal(secret.clone()).unwrap();
    assert_eq!(memchr::memmem::find(&sealed, b"marker"), None);
    assert_eq!(disk.seal(entry("configmaps")).unwrap(), entry("configmaps"));
    for quoting in ["events", "pods"] {
        assert_ne!(disk.seal(entry(quoting)).unwrap(), entry(quoting));
    }
    assert!(!disk.keyring().is_complete());
    disk.retire_keys().unwrap();
    disk.replace(SNAPSHOT, b"state").unwrap();

    // A crash after the key file was written, and before the marker was.
    let marker = raw.read(keys::MARKER).unwrap();
    disk.add_key(2).unwrap();
    raw.replace(keys::MARKER, &marker).unwrap();
    let disk = open(&raw, directory);
    assert!(!disk.keyring().is_complete() && disk.check_snapshots().is_err());

    std::fs::create_dir(directory.join("raft.superseded")).unwrap();
    disk.retire_keys().unwrap();
    assert_eq!(open(&raw, directory).unseal(sealed.clone()).unwrap(), secret);
    std::fs::remove_dir(directory.join("raft.superseded")).unwrap();
    disk.retire_keys().unwrap();
    assert!(open(&raw, directory).unseal(sealed).is_err(), "the old key is gone");
}

#[test]
fn a_missing_stale_or_damaged_key_file_is_refused_with_the_next_step() {
    let (directory, raw) = (tempfile::tempdir().unwrap(), memory());
    let (disk, path) = (open(&raw, directory.path()), directory.path().join("secrets-encryption/keys.json"));
    raw.replace("identity", b"x").unwrap();
    let stale = std::fs::read_to_string(&path).unwrap();
    disk.add_key(2).unwrap();
    for content in [Some(stale.as_str()), Some(r#"{"keys": "hunter2"}"#), None] {
        content.map_or_else(|| std::fs::remove_file(&path), |text| std::fs::write(&path, text)).unwrap();
        let error = format!("{:#}", EncryptedDisk::open(raw.clone(), directory.path()).err().unwrap());
        assert!(error.contains("keys.json") && error.contains("Restore the key file"), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}
