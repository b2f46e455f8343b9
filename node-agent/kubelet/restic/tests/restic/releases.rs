//! The repository that each release has written is still understood: its tags, and the paths in its snapshots.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use litek8s_protocol::backup::{Snapshot, Tags};
use serde_json::Value;

use super::restic;

#[test]
fn the_tags_and_paths_of_releases_are_read() {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../compat/releases")).unwrap();
    let all = releases.map(|release| release.unwrap().path().join("repository.tar.gz"));
    let archives: Vec<_> = all.filter(|archive| archive.is_file()).collect();
    assert!(!archives.is_empty());
    for archive in archives {
        let directory = tempfile::tempdir().unwrap();
        let status = Command::new("tar").arg("-xzf").arg(archive).current_dir(&directory).status().unwrap();
        assert!(status.success());
        check_repository(directory.path());
    }
}

fn check_repository(directory: &Path) {
    let password = fs::read_to_string(directory.join("password")).unwrap();
    let restic = restic(directory.join("repository").to_str().unwrap(), &password);
    let [partial, claim, server]: [Snapshot; 3] = restic.snapshots().unwrap().try_into().unwrap();
    let kind = |Tags { complete, server, claim, .. }: &Tags| format!("{complete} {server} {claim}");
    assert_eq!(
        [&partial, &claim, &server].map(|it| kind(&it.tags)),
        ["false false kept/notes", "true false kept/notes", "true true "]
    );

    // Every stored tag is understood, with its value.
    let mut stored = Vec::new();
    let listed = restic.command(["snapshots", "--json", "--no-lock"]).run(&mut |line| {
        stored.extend(serde_json::from_str::<Vec<Value>>(line).unwrap_or_default());
        Ok(())
    });
    listed.unwrap();
    for snapshot in [&partial, &claim, &server] {
        let stored = stored.iter().find(|it| it["id"] == snapshot.id.as_str()).unwrap();
        assert_eq!(stored["tags"], Value::from(snapshot.tags.to_list()));
    }

    let read = |snapshot: &Snapshot, file: &str| {
        let target = directory.join("file");
        restic.dump(&snapshot.id, &(snapshot.path() + file), File::create(&target).unwrap()).unwrap();
        fs::read(target).unwrap()
    };
    assert_eq!(read(&claim, "/note"), b"kept\n");
    assert_eq!(read(&server, "").len() as u64, server.tags.bytes);
}
