//! A damaged snapshot gives its intact files, and names the others.

use litek8s_protocol::backup::Repair;
use litek8s_protocol::backup::files::Kind;
use litek8s_restic::Selection;

use super::Fixture;

const SOURCE: &str = "/litek8s/claims/shop/data";
/// The large file has several blobs, so restic leaves a part of it. `twin` is another name of it.
const FILES: &str = r"mkdir 'a[1]*' empty; echo 1 >'a[1]*/b\c'; echo 2 >'a[1]*/film'; echo 3 >a1
    head -c 9000000 /dev/urandom >'film: timed out'; ln 'film: timed out' twin";
const ROT: &str =
    "pack=$(ls -S ../repository/data/*/* | head -n 1); echo rot | dd of=$pack bs=1 seek=500000 conv=notrunc";

/// The missing paths, and the names of the files that were restored as they are in the volume.
fn restore(fixture: &Fixture, snapshot: &str, paths: &[&str]) -> (Vec<String>, String) {
    fixture.shell("rm -rf ../out; mkdir ../out");
    let paths = Vec::from_iter(paths.iter().map(|path| (*path).to_owned()));
    let selection = Selection::new(snapshot, SOURCE, &paths);
    let missing = fixture.restic.restore_intact(selection, &fixture.path("out"), 0, &|_| ()).unwrap();
    let restored = fixture.shell(&format!(
        r#"volume=$PWD; cd ../out{SOURCE}; find . -type f | sort | while read -r file; do cmp "$file" "$volume/$file"; echo "$file"; done"#
    ));
    (missing.named, restored)
}

#[test]
fn a_selection_is_literal_and_damage_costs_only_the_affected_files() {
    let fixture = Fixture::new(FILES);
    let snapshot = fixture.back_up(&mut |_| ()).unwrap().snapshot;
    assert_eq!(restore(&fixture, &snapshot, &[r"a[1]*/b\c"]), (vec![], "./a[1]*/b\\c\n".to_owned()));
    let (paths, mut listed) = (["a[1]*".to_owned()], Vec::new());
    let mut note = |entry: litek8s_protocol::backup::files::Entry| {
        listed.push((entry.path, entry.kind, entry.size));
        Ok(())
    };
    fixture.restic.list_files(Selection::new(&snapshot, SOURCE, &paths), true, &mut note).unwrap();
    assert_eq!((listed.len(), &listed[2]), (3, &("a[1]*/film".to_owned(), Kind::File, 2)));

    let expected = (
        vec!["film: timed out".to_owned(), "twin".to_owned()],
        "./a1\n./a[1]*/b\\c\n./a[1]*/film\n".to_owned(),
    );
    fixture.shell(ROT);
    assert_eq!(restore(&fixture, &snapshot, &[""]), expected);

    // A repair takes the damaged blob out of the index.
    let (folder, originals) = (fixture.path("repository"), fixture.path("damaged"));
    let repair = Repair { read_data: Some("100%".to_owned()), ..Repair::default() };
    fixture.restic.repair(&repair, Some(&folder), &originals, &|_| ()).unwrap();
    assert_eq!(restore(&fixture, &snapshot, &[""]), expected);
}

mod long {
    use super::*;

    /// restic 0.14 retries a missing pack for a minute.
    #[test]
    fn a_missing_pack_costs_only_its_files() {
        let fixture = Fixture::new("head -c 3000000 /dev/urandom >first");
        fixture.back_up(&mut |_| ()).unwrap();
        let pack = fixture.shell("ls -S ../repository/data/*/* | head -n 1; echo later >second");
        let snapshot = fixture.back_up(&mut |_| ()).unwrap().snapshot;
        fixture.shell(&format!("rm -f {pack}"));
        assert_eq!(restore(&fixture, &snapshot, &[""]), (vec!["first".to_owned()], "./second\n".to_owned()));
    }
}
