//! Layers in the dialects of tar that Go reads.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use tar::EntryType;

use crate::archives::{Parts, Tar, plain, tar};
use crate::node::{Node, run};

#[test]
fn the_size_of_a_folder_or_a_link_hides_no_entry() {
    let node = Node::new();
    for kind in [EntryType::Directory, EntryType::Symlink, EntryType::Link, EntryType::Fifo] {
        let layer = tar().file("a", "a").entry(kind, "sized", b"", |header| {
            header.set_size(1024);
            header.set_link_name("a").unwrap();
        });
        let image = node.unpack([layer.file("b", "b").file("c", "c")]).unwrap();
        assert_eq!(image.read_file("b").unwrap().unwrap(), b"b", "{kind:?}");
    }
}

#[test]
fn a_layer_may_end_after_its_last_byte_but_not_before_its_last_entry() {
    let node = Node::new();
    let mut parts = Parts::from_bytes(&[tar().file("a", "a").0[..513].to_vec()], plain);
    parts.config["config"]["Volumes"] = serde_json::json!({"/v": {}});
    node.import(&parts.oci_archive("a:1")).unwrap();
    let image = node.get("a:1").unwrap();
    assert_eq!(image.read_file("a").unwrap().unwrap(), b"a");
    assert_eq!(image.volumes, ["/v"]);

    let gap = Tar([tar().file("a", "a").0, vec![0; 512]].concat()).file("b", "b");
    assert!(node.unpack([gap]).unwrap_err().to_string().contains("a header is damaged"));
}

#[test]
fn every_format_of_gnu_tar_gives_the_same_files() {
    let node = Node::new();
    let (tree, archive) = (node.path("tree"), node.path("layer.tar"));
    let long = format!("{}/{}", "d".repeat(90), "f".repeat(90));
    fs::create_dir_all(tree.join("d".repeat(90))).unwrap();
    // So many pieces that every kind of map takes a second block.
    let sparse = File::create(tree.join(&long)).unwrap();
    (1..60).for_each(|piece| sparse.write_all_at(b"data", piece << 15).unwrap());
    sparse.set_len(2 << 20).unwrap();
    fs::write(tree.join("last"), "last").unwrap();
    for options in [
        "-Hustar",
        "-Hgnu -S",
        "-Hpax",
        "-Hpax --sparse-version=0.0",
        "-Hpax --sparse-version=0.1",
        "-Hpax -S",
    ] {
        let files = ["-cf", archive.to_str().unwrap(), "-C", tree.to_str().unwrap(), &long, "last"];
        run("tar", &options.split(' ').chain(files).collect::<Vec<_>>());
        let image = node.unpack([Tar(fs::read(&archive).unwrap())]).unwrap();
        for name in [long.as_str(), "last"] {
            assert!(image.read_file(name).unwrap() == fs::read(tree.join(name)).ok(), "{options}: {name}");
        }
    }
}
