//! A second repository, with its own password, gets the snapshots of the first.

use super::{Fixture, restic};

#[test]
fn a_copy_is_the_same_backup_and_leaves_its_source_alone() {
    let fixture = Fixture::new("head -c 1M /dev/urandom > photo");
    let (first, second) =
        (&fixture.restic, restic(fixture.path("second").to_str().unwrap(), "another password"));
    let ids = [fixture.back_up(&mut |_| {}).unwrap().snapshot];
    second.init_like(first).unwrap();
    // No lock can be written to the source.
    fixture.shell("rm -r ../repository/locks; touch ../repository/locks");
    second.copy_from(first, &[], &|_| {}).unwrap();
    assert_eq!(fixture.shell("ls ../second/snapshots"), "");

    second.copy_from(first, &ids, &|_| {}).unwrap();
    let [copy] = &second.snapshots().unwrap()[..] else { panic!("there must be one copy") };
    let original = first.snapshots().unwrap().into_iter().find(|it| it.id == copy.original).unwrap();
    assert!(original.id.starts_with(&ids[0]) && copy.id != original.id && copy.is_same_backup(&original));
}
