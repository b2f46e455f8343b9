//! Archives of every format, damaged ones, and what a crash leaves.

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::OwnedFd;

use litek8s_image::{Digest, GcPolicy, ImageConfig, ImportOptions, Limits, Store, StoreError};
use serde_json::json;

use crate::archives::*;
use crate::node::{Node, content, memory_file};
use crate::power::Disk;

#[test]
fn both_formats_are_read_plain_or_compressed_from_a_file_or_a_pipe() {
    let node = Node::new();
    let compressions = [plain, gzip, zstd];
    for (case, compress) in compressions.into_iter().cycle().take(12).enumerate() {
        let (is_docker, is_piped, text) = (case % 2 == 0, case >= 6, format!("case {case}"));
        // Images do repeat layers, and overlayfs takes no folder twice.
        let repeated = tar().file("same", "");
        let parts = Parts::new([repeated.clone(), tar().file("content", &text), repeated], compress);
        let archive =
            compress(&if is_docker { parts.docker_archive(&["app:1"]) } else { parts.oci_archive("app:1") });
        let file = if is_piped {
            let (reader, mut writer) = std::io::pipe().unwrap();
            std::thread::spawn(move || writer.write_all(&archive));
            File::from(OwnedFd::from(reader))
        } else {
            memory_file(&archive)
        };
        let mut last = None;
        let imported =
            node.store.import(file, &ImportOptions::default(), &mut |progress| last = Some(progress));

        assert_eq!(imported.unwrap()[0].name.to_string(), "docker.io/library/app:1");
        assert_eq!(last.map(|progress| (progress.layers, progress.total_layers)), Some((3, 3)));
        let image = node.get("app:1").unwrap();
        assert_eq!(
            (content(&image), &image.id),
            (text.into(), &Digest::of(&parts.config_blob()).to_string())
        );
        assert_ne!(image.layers[0], image.layers[2]);
        let by_digest = format!("docker.io/library/app@{}", Digest::of(&parts.manifest_blob()));
        assert_eq!(image.repo_digest.as_ref(), (!is_docker).then_some(&by_digest));
        assert_eq!(node.get(&by_digest).is_some(), !is_docker);
    }
    let expected = ImageConfig {
        cmd: vec!["run".into()],
        env: vec!["A=b".into()],
        user: "1:2".into(),
        stop_signal: "SIGQUIT".into(),
        ..ImageConfig::default()
    };
    assert_eq!(node.get("app:1").unwrap().config, expected);
}

#[test]
fn of_an_index_only_this_platform_need_be_in_the_archive() {
    let node = Node::new();
    let (ours, theirs, second) = (Parts::holding("ours"), Parts::holding("theirs"), Parts::holding("second"));
    let platforms = index([
        theirs.entry("unknown", "unknown"),
        theirs.entry("linux", "s390x"),
        ours.entry("linux", ARCHITECTURE),
    ]);
    let top =
        [named(descriptor(OCI_INDEX, &platforms), "a:1"), named(second.entry("linux", ARCHITECTURE), "b:1")];
    node.import(&oci_layout(
        &index(top),
        &[ours.all_blobs(), second.all_blobs(), vec![platforms.clone()]].concat(),
    ))
    .unwrap();

    assert_eq!(content(&node.get(&format!("a@{}", Digest::of(&platforms))).unwrap()), b"ours");
    assert_eq!(content(&node.get("b:1").unwrap()), b"second");
}

#[test]
fn an_image_without_a_name_needs_a_tag() {
    let node = Node::new();
    let options = ImportOptions { tag: Some("mine:2".parse().unwrap()), ..ImportOptions::default() };
    for archive in [Parts::holding("a").oci_archive("latest"), Parts::holding("a").docker_archive(&[])] {
        assert!(node.import(&archive).unwrap_err().to_string().contains("--tag"));
        node.store.import(memory_file(&archive), &options, &mut |_| {}).unwrap();
        assert_eq!(content(&node.get("mine:2").unwrap()), b"a");
    }
}

#[test]
fn a_damaged_archive_is_refused_with_the_reason_and_leaves_nothing() {
    let node = Node::new();
    let good = Parts::new([tar().file("a", noise(1, 4096)), tar().file("b", "b")], plain);
    let edited = |edit: &dyn Fn(&mut Parts)| {
        let mut parts = good.clone();
        edit(&mut parts);
        parts.oci_archive("a:1")
    };
    let whole = good.docker_archive(&["a:1"]);
    let mut wrong_config = whole.clone();
    wrong_config[520] ^= 1;
    let without_layers = [good.config_blob(), good.manifest_blob()];
    for (archive, expected) in [
        (b"password: hunter2\n".repeat(100), "a header is damaged"),
        (Vec::new(), "neither index.json nor manifest.json"),
        (tar().file("etc/passwd", "").finish(), "not `docker export`"),
        (whole[..3000].to_vec(), "truncated within 0/layer.tar"),
        (gzip(&whole)[..2000].to_vec(), "not a complete tar archive"),
        (wrong_config, "image configuration: wrong digest"),
        (
            oci_layout(&index([named(good.entry("linux", ARCHITECTURE), "a:1")]), &without_layers),
            "lacks blobs/sha256/",
        ),
        (edited(&|it| it.blobs[1] = tar().file("b", "c").finish()), "layer 2: wrong digest"),
        (edited(&|it| it.blobs[0].truncate(2000)), "ends within this file"),
        (edited(&|it| drop(it.blobs.pop())), "the manifest has 1 layers, the configuration 2"),
        (edited(&|it| it.config["os"] = json!("windows")), "the image is for windows/"),
        (edited(&|it| it.config["comment"] = json!("x".repeat(5 << 20))), "larger than 4194304 bytes"),
        (Parts::new(vec![tar(); 161], plain).oci_archive("a:1"), "1 to 160 are allowed"),
        (good.docker_archive(&["UPPER\u{1b}:1"]), "image name \"UPPER :1\""),
        (good.oci_archive(&format!("a@{}", Digest::of(b"another"))), "no manifest with the digest"),
    ] {
        let error = node.import(&archive).unwrap_err();
        assert!(
            matches!(&error, StoreError::Invalid(message) if message.contains(expected)),
            "{expected}: {error}"
        );
        assert_eq!(node.counts(), [0; 4], "{expected}");
    }
}

#[test]
fn imports_and_collections_may_run_at_the_same_time() {
    let node = Node::new();
    let base = (0..50).fold(tar(), |layer, index| layer.file(&format!("dir/{index}"), "base"));
    std::thread::scope(|scope| {
        for worker in 0..4 {
            let (dir, base) = (node.path("images"), &base);
            scope.spawn(move || {
                let (store, name) = (Store::open(&dir, Limits::default()).unwrap(), format!("app:{worker}"));
                for round in 0..10 {
                    let text = format!("{worker} {round}");
                    let archive =
                        Parts::new([base.clone(), tar().file("content", &text)], plain).oci_archive(&name);
                    store.import(memory_file(&archive), &ImportOptions::default(), &mut |_| {}).unwrap();
                    store.collect_garbage(GcPolicy::ALL_UNUSED).unwrap();
                    let image = store.get(&name.parse().unwrap()).unwrap();
                    assert_eq!(
                        (content(&image), image.read_file("dir/49").unwrap()),
                        (text.into(), Some(b"base".into()))
                    );
                }
            });
        }
    });
    assert_eq!(node.counts(), [8, 4, 5, 0]);
}

/// containerd#9115.
#[test]
fn an_image_is_whole_after_a_power_cut() {
    let mut node = Node::new();
    let mut disk = Disk::attach(&mut node);
    let layer = (0..20).fold(tar(), |layer, index| layer.file(&format!("dir/{index}"), noise(index, 8000)));
    node.import(&Parts::new([layer], plain).oci_archive("app:1")).unwrap();
    disk.cut_power(&mut node);
    let image = node.get("app:1").expect("an import that has returned is on disk");
    for index in 0..20 {
        assert!(
            image.read_file(format!("dir/{index}")).unwrap().unwrap() == noise(index, 8000),
            "file {index}"
        );
    }
}

#[test]
fn an_image_is_imported_even_if_its_blobs_do_not_fit() {
    let node = Node::with("size=8m", Limits::default());
    let layers = [1, 2].map(|seed| tar().file("content", noise(seed, 3 << 20)));
    let image = node.unpack(layers).unwrap();
    assert!(content(&image) == noise(2, 3 << 20));
    assert_eq!(node.store.contents(image.id.parse().unwrap()).unwrap(), None);
}

#[test]
fn a_damaged_store_is_repaired_by_the_next_import() {
    let node = Node::new();
    let archive = Parts::holding("a").oci_archive("app:1");
    let files = |dir: &str| node.store.dir().join(dir).read_dir().unwrap().map(|entry| entry.unwrap().path());
    let damages: [&dyn Fn(); 4] = [
        &|| files("names").for_each(|path| fs::write(path, "").unwrap()),
        &|| files("records").for_each(|path| fs::write(path, "{").unwrap()),
        &|| files("layers").for_each(|path| fs::remove_dir_all(path).unwrap()),
        &|| files("layers").for_each(|path| fs::remove_dir_all(path.join("fs")).unwrap()),
    ];
    node.import(&archive).unwrap();
    for damage in damages {
        damage();
        assert!(node.get("app:1").is_none());
        node.import(&archive).unwrap();
        assert_eq!(content(&node.get("app:1").unwrap()), b"a");
    }
    // What a process leaves that is killed while it unpacks or names an image.
    fs::create_dir_all(node.store.dir().join("tmp/0123/fs/half")).unwrap();
    fs::write(node.store.dir().join("names/0123.json.77.tmp"), "{").unwrap();
    node.store.collect_garbage(GcPolicy::default()).unwrap();
    assert_eq!(node.counts(), [2, 1, 1, 0]);
}
