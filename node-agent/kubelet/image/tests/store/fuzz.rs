//! Random layers, archives, manifests and references. `LITEK8S_FUZZ_CASES=100000` makes a long run of it.
//!
//! The law: an import returns, and has changed nothing but the store's own new folders. The thread is first confined
//! to a file system of its own, so "nothing" is all that it can reach.

use std::fs;
use std::path::Path;

use litek8s_image::{
    Credential, GcPolicy, Image, ImportOptions, Limits, Reference, Removal, Store, StoreError,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};
use tar::EntryType;

use crate::archives::*;
use crate::node::{Node, memory_file, snapshot};

fn check<S: Strategy>(strategy: S, law: impl Fn(S::Value)) {
    let cases = std::env::var("LITEK8S_FUZZ_CASES").map_or(300, |cases| cases.parse().unwrap());
    let mut runner = TestRunner::new(Config { cases, failure_persistence: None, ..Config::default() });
    let result = runner.run(&strategy, |value| {
        law(value);
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
}

fn base() -> Tar {
    tar()
        .file("a/a", "base")
        .file("etc/passwd", "base")
        .symlink("b", "/outside")
        .symlink("a/b", "../../../../../outside")
}

/// Imports the archives that `archives` makes, on top of a store that holds [`base`], and checks the law.
fn fuzz_import<S: Strategy>(archives: impl FnOnce() -> S + Send, make: impl Fn(S::Value) -> Vec<u8> + Send) {
    let limits = Limits { unpacked_bytes: 4 << 20, ..Limits::default() };
    let node = Node::with("size=64m", limits);
    let root = node.path("");
    let confined = move || {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_FS).unwrap();
        std::os::unix::fs::chroot(root).unwrap();
        std::env::set_current_dir("/").unwrap();
        fs::create_dir("/outside").unwrap();
        fs::write("/outside/secret", "the host's").unwrap();
        let store = Store::open(Path::new("/images"), limits).unwrap();
        let import =
            |archive: &[u8]| store.import(memory_file(archive), &ImportOptions::default(), &mut |_| {});
        import(&Parts::new([base()], plain).oci_archive("base:1")).unwrap();
        let base = store.get(&"base:1".parse().unwrap()).unwrap();
        assert!(store.contents(base.id.parse().unwrap()).unwrap().is_some(), "blobs are kept without /proc");
        let observe = || (snapshot(Path::new("/"), store.dir()), snapshot(&base.layers[0], Path::new("")));
        let before = observe();
        check(archives(), |value| {
            match import(&make(value)) {
                Ok(imported) => imported.iter().for_each(|it| read_files(&store.get(&it.name).unwrap())),
                Err(error) => assert!(matches!(error, StoreError::Invalid(_)), "{error}"),
            }
            for image in store.list().unwrap().iter().filter(|image| !image.in_use) {
                store.remove(&image.id.to_string(), Removal::Complete).unwrap();
            }
            store.collect_garbage(GcPolicy::ALL_UNUSED).unwrap();
            assert_eq!(observe(), before);
            let count = |dir: &str| store.dir().join(dir).read_dir().unwrap().count();
            assert_eq!([count(""), count("records"), count("layers"), count("tmp")], [6, 1, 1, 0]);
        });
    };
    std::thread::scope(|scope| drop(scope.spawn(confined)));
}

fn read_files(image: &Image) {
    for path in ["/etc/passwd", "/a", "/a/a", "/a/secret", "/b/secret", "/a/b/secret", "/c", "/c/secret"] {
        assert_ne!(image.read_file(path).ok().flatten().as_deref(), Some(&b"the host's"[..]), "{path}");
    }
}

/// Few names, so that entries meet each other.
fn path() -> impl Strategy<Value = String> {
    let name = prop_oneof![
        12 => select(&["a", "b", "c"][..]),
        2 => select(&["secret", "outside", "images", "."][..]),
        2 => select(&[".wh.a", ".wh.b", ".wh.secret", ".wh..wh..opq"][..]),
        1 => select(&["..", "", ".wh..."][..]),
    ];
    vec(name, 1..4).prop_map(|names| names.join("/"))
}

fn layer() -> impl Strategy<Value = Tar> {
    let outward =
        ["/", "/outside", "/outside/secret", "..", "../../../../outside", "../../../../outside/secret"];
    let target = prop_oneof![path(), select(outward.to_vec()).prop_map(str::to_owned)];
    let entry = (0..12_u8, path(), target, 0..0o10000_u32);
    let add = |layer: Tar, (kind, path, target, mode): (u8, String, String, u32)| match kind {
        0..3 => layer.entry(EntryType::Regular, &path, b"fuzz", |header| header.set_mode(mode)),
        3..5 => layer.dir(&path, mode),
        5..9 => layer.symlink(&path, &target),
        9 => layer.hard_link(&path, &target),
        10 => layer.entry(if mode % 2 == 0 { EntryType::Fifo } else { EntryType::Char }, &path, b"", |_| {}),
        _ => layer
            .pax(&[("path", path.as_bytes()), ("SCHILY.xattr.trusted.overlay.redirect", b"/")])
            .dir("x", mode),
    };
    vec(entry, 1..6).prop_map(move |entries| entries.into_iter().fold(tar(), add))
}

/// Bytes to overwrite, and where to cut.
type Mutation = (Vec<(Index, u8)>, Option<Index>);

fn mutation() -> impl Strategy<Value = Mutation> {
    let byte = prop_oneof![any::<u8>(), select(&b"\0\n/.01257xLKS\x80\xff"[..])];
    (vec((any::<Index>(), byte), 1..8), proptest::option::weighted(0.1, any::<Index>()))
}

fn mutate(mut bytes: Vec<u8>, (changes, cut): &Mutation) -> Vec<u8> {
    // Most of a tar archive is padding, in which a change shows nothing.
    let near_content = |at: &usize| bytes[at.saturating_sub(2)..=*at].iter().any(|byte| *byte != 0);
    let places: Vec<_> = (0..bytes.len()).filter(near_content).collect();
    changes.iter().for_each(|(at, byte)| bytes[*at.get(&places)] = *byte);
    bytes.truncate(cut.map_or(usize::MAX, |at| at.index(bytes.len())));
    bytes
}

/// Without this, nearly every change to a header would end at its checksum.
fn repair_checksums(mut bytes: Vec<u8>) -> Vec<u8> {
    for block in bytes.as_chunks_mut::<512>().0.iter_mut().filter(|block| block[257..262] == *b"ustar") {
        let mut header = tar::Header::from_byte_slice(block).clone();
        header.set_cksum();
        block.copy_from_slice(header.as_bytes());
    }
    bytes
}

#[test]
fn layers_full_of_links_change_nothing_outside() {
    fuzz_import(
        || vec(layer(), 1..3),
        |layers| Parts::new([vec![base()], layers].concat(), plain).oci_archive("a:1"),
    );
}

#[test]
fn layers_with_changed_bytes_change_nothing_outside() {
    let make = |(layer, mutation): (Tar, Mutation)| {
        let layer = repair_checksums(mutate(layer.finish(), &mutation));
        Parts::from_bytes(&[base().finish(), layer], plain).oci_archive("a:1")
    };
    fuzz_import(|| (layer(), mutation()), make);
}

#[test]
fn archives_with_changed_bytes_change_nothing_outside() {
    let image = Parts::new([base(), tar().file("c", noise(1, 200).repeat(3)), base()], plain);
    let (docker, oci) = (image.docker_archive(&["a:1"]), image.oci_archive("a:1"));
    let archives = [gzip(&docker), zstd(&oci), docker, oci];
    let make = move |(index, mutation): (Index, Mutation)| {
        repair_checksums(mutate(index.get(&archives).clone(), &mutation))
    };
    fuzz_import(|| (any::<Index>(), mutation()), make);
}

/// The JSON pointers of all that `value` holds.
fn pointers(value: &Value, at: &str) -> Vec<String> {
    let fields = value.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), value));
    let items =
        value.as_array().into_iter().flatten().enumerate().map(|(index, value)| (index.to_string(), value));
    fields
        .chain(items)
        .flat_map(|(key, value)| pointers(value, &format!("{at}/{key}")))
        .chain([at.to_owned()])
        .collect()
}

#[test]
fn manifests_with_changed_fields_change_nothing_outside() {
    // Each document is changed before its digest goes into the one above, so that the change is reached.
    let make = |(document, at, value): (usize, Index, Index)| {
        let edit = |level: usize, mut json: Value| -> Vec<u8> {
            let mut values = vec![
                Value::Null,
                json!(-1),
                json!(u64::MAX),
                json!(""),
                json!("../.."),
                json!([]),
                json!({}),
            ];
            let all = pointers(&json, "");
            values.extend(all.iter().map(|pointer| json.pointer(pointer).unwrap().clone()));
            if level == document {
                *json.pointer_mut(&all[at.index(all.len())]).unwrap() = value.get(&values).clone();
            }
            json.to_string().into()
        };
        let mut image = Parts::new([base(), tar().file("c", "c")], plain);
        image.config = serde_json::from_slice(&edit(0, image.config)).unwrap();
        let manifest = edit(1, image.manifest());
        let mut entry = descriptor(OCI_MANIFEST, &manifest);
        entry["platform"] = json!({"os": "linux", "architecture": ARCHITECTURE, "variant": ""});
        let platforms = edit(2, json!({"schemaVersion": 2, "manifests": [entry]}));
        let top = edit(
            3,
            json!({"schemaVersion": 2, "manifests": [named(descriptor(OCI_INDEX, &platforms), "a:1")]}),
        );
        oci_layout(&top, &[image.all_blobs(), vec![manifest, platforms]].concat())
    };
    fuzz_import(|| (0..4_usize, any::<Index>(), any::<Index>()), make);
}

#[test]
fn a_reference_is_refused_or_safe_in_a_url_and_reads_back() {
    let pieces = [
        "a",
        "a",
        "b0",
        "/",
        "/",
        ".",
        ":",
        "_",
        "-",
        "A",
        "5000",
        "localhost",
        "docker.io",
        "[::1]",
        "é",
        "?",
        "%",
    ];
    let digest =
        select(vec![String::new(), String::new(), "@".to_owned(), format!("@sha256:{}", "0".repeat(64))]);
    check(vec((vec(select(pieces.to_vec()), 0..7), digest), 20), |texts| {
        for (pieces, digest) in texts {
            let Ok(reference) = format!("{}{digest}", pieces.concat()).parse::<Reference>() else { continue };
            assert_eq!(reference.to_string().parse(), Ok(reference.clone()));
            assert!(
                reference.repository().bytes().all(|c| c.is_ascii_alphanumeric() || b"/._-".contains(&c))
            );
            assert!(reference.repository().split('/').all(|part| !matches!(part, "" | "." | "..")));
        }
    });
}

#[test]
fn a_damaged_pull_secret_is_read_or_refused_without_its_password() {
    let secret =
        br#"{"auths":{"https://*.a.io:5/v1/":{"auth":"dTpw"},"b.io":{"username":"u","password":"hunter2"}}}"#;
    check(mutation(), |mutation| {
        if let Err(error) = Credential::parse_docker_config(&mutate(secret.to_vec(), &mutation), "s", None) {
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    });
}
