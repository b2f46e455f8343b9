//! What a release left on a standby's disk when the power was cut just after it had committed a round.

use std::fs;
use std::path::Path;

use super::trees::describe;
use crate::archive::tests::{shell, tree};
use crate::replica::state::State;
use crate::replica::{Volume, recover};

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../compat/releases");
/// The two volumes before the round.
const BEFORE: &str = "cd a; mkdir -p d/e gone; seq 9 >d/e/f; seq 5 >gone/g; seq 7 >same; seq 99 >../b/log
    seq 9999 >../b/db; cd ..; chmod -R u=rwX,go= a b; find a b -exec touch -hd @1000 {} +";
/// Its journal has every kind of change, and chunks with data and with a hole.
const ROUND: &str = r#"cd a; mv d/e moved; mv same renamed; rm -r gone; ln moved/f d/second; ln -s nowhere link
    mkfifo -m 640 fifo; mkdir -m 750 new; echo new >new/file; chmod 4750 new/file; chown -h 70000:8 link renamed
    python3 -c 'import os; os.setxattr("renamed", "trusted.note", b"kept")'
    cd ../b; truncate -s 10 log; truncate -s 8K db; truncate -s 256K db; echo end >>db
    cd ..; find a b -exec touch -hd @2000.5 {} +"#;

#[test]
fn the_committed_round_of_a_release_is_replayed() {
    let node = tree(&format!("mkdir a b state; {BEFORE}"));
    let directory = node.path().join("state");
    for file in ["moment", "journal"] {
        fs::copy(Path::new(RELEASES).join(format!("standby-{file}.bin")), directory.join(file)).unwrap();
    }
    // The file names the directories of the node that wrote it, with their inodes.
    let volumes = ["a", "b"].map(|name| Volume { name: name.to_owned(), root: node.path().join(name) });
    let mut state = State::read(&directory).unwrap().unwrap();
    state.copies = State::new(&volumes, "").unwrap().copies;
    state.write(&directory).unwrap();

    recover(&directory).unwrap().unwrap();
    let expected = tree(&format!("mkdir a b; {BEFORE}; {ROUND}"));
    for Volume { name, root } in &volumes {
        assert_eq!(describe(root), describe(&expected.path().join(name)));
    }
    assert_eq!(shell(node.path(), "ls . state"), r".:\na\nb\nstate\n\nstate:\nmoment\n");
}
