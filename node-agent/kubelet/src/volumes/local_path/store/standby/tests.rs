//! The copies of a group of two volumes, which get their moment as after a handover.

use tempfile::TempDir;

use super::*;

const MOMENT: Timestamp = Timestamp::UNIX_EPOCH;

struct Node {
    _state: TempDir,
    store: Store,
    copies: StandbyCopies,
    label: Label,
}

impl Node {
    /// Each volume has a file `rows`.
    fn after_handover() -> (Self, Place) {
        let state = tempfile::tempdir().unwrap();
        let store = Store::new(state.path(), None);
        let volumes = ["pvc-1", "pvc-2"].map(|name| {
            let entry = store.folder.join(format!("{name}_ns_data"));
            store.open(name, &entry, true).unwrap();
            fs::write(entry.join("rows"), name).unwrap();
            let target_path = entry.display().to_string();
            Member {
                name: name.to_owned(),
                generation: 1,
                target_path,
                is_returned: true,
                ..Member::default()
            }
        });
        let copies = StandbyCopies::new(store.clone(), "g", state.path().join("g.copies"));
        let label = Label { source: "b".to_owned(), volumes: volumes.into() };
        let place = copies.prepare(&label, Some(MOMENT)).unwrap();
        (Self { _state: state, store, copies, label }, place)
    }

    fn moment(&self) -> Option<Timestamp> {
        self.copies.inspect().unwrap().unwrap().moment
    }

    fn visible(&self) -> Vec<bool> {
        self.label.volumes.iter().map(|member| visible(member).root.join("rows").exists()).collect()
    }
}

fn failover() -> Step {
    Step::FailOver("1".to_owned())
}

#[test]
fn a_standby_is_neither_listed_nor_erased_with_the_trash() {
    let (node, place) = Node::after_handover();
    node.store.adopt().unwrap();
    for member in &node.label.volumes {
        node.store.delete(&member.name, Path::new(&member.target_path)).unwrap();
    }
    node.store.collect_garbage(Timestamp::MAX, |_| true);
    assert!(node.store.list().is_empty());
    assert!(place.volumes.iter().all(|volume| volume.root.join("rows").exists()));
    assert_eq!(node.moment(), Some(MOMENT));
}

#[test]
fn naming_survives_a_power_cut_and_can_be_undone() {
    let (node, place) = Node::after_handover();
    node.copies.name(&node.label, &failover()).unwrap();
    fs::rename(visible(&node.label.volumes[1]).root, &place.volumes[1].root).unwrap();
    assert_eq!((node.moment(), node.copies.named().unwrap()), (Some(MOMENT), Some(failover())));
    node.copies.name(&node.label, &failover()).unwrap();
    assert_eq!((node.visible(), node.store.list().len()), (vec![true; 2], 2));
    node.copies.hide().unwrap();
    assert_eq!((node.visible(), node.store.list().len(), node.moment()), (vec![false; 2], 0, Some(MOMENT)));
}

#[test]
fn erasing_takes_hidden_copies_and_leaves_named_ones() {
    let (node, place) = Node::after_handover();
    node.copies.erase(&node.label, &[]).unwrap();
    assert!(node.copies.inspect().unwrap().is_none() && !place.volumes[0].root.exists());

    let (node, _) = Node::after_handover();
    node.copies.name(&node.label, &failover()).unwrap();
    node.copies.erase(&node.label, &[]).unwrap();
    assert_eq!(node.visible(), [true; 2]);
}

#[test]
fn a_foreign_directory_at_a_name_is_never_taken_or_replaced() {
    let (node, _) = Node::after_handover();
    let foreign = visible(&node.label.volumes[1]).root;
    fs::create_dir(&foreign).unwrap();
    let prepared = node.copies.prepare(&node.label, None).map(drop);
    for result in [prepared, node.copies.name(&node.label, &failover())] {
        assert!(result.unwrap_err().to_string().contains("may contain data"));
    }
    assert!(foreign.exists() && node.visible() == [false; 2] && node.moment() == Some(MOMENT));
}

#[test]
fn a_standby_that_lacks_a_volume_or_its_disk_has_no_moment_and_gets_no_name() {
    let (node, place) = Node::after_handover();
    let mut later = node.label.clone();
    later.volumes[0].generation = 2;
    assert!(node.copies.name(&later, &failover()).is_err());

    fs::remove_dir_all(&place.volumes[1].root).unwrap();
    assert!(node.moment().is_none() && node.copies.name(&node.label, &failover()).is_err());
    node.copies.prepare(&node.label, None).unwrap();
    assert_eq!(node.moment(), None);

    fs::remove_dir_all(&node.store.folder).unwrap();
    let error = node.copies.prepare(&node.label, None).map(drop).unwrap_err();
    assert!(error.to_string().contains("is missing: mount it") && !node.store.folder.exists());
}

#[test]
fn an_idle_moment_counts_only_for_the_round_that_it_followed() {
    let (node, _) = Node::after_handover();
    node.copies.record_idle(MOMENT, Timestamp::MAX).unwrap();
    assert_eq!(node.moment(), Some(Timestamp::MAX));
    node.copies.record_idle(Timestamp::MIN, Timestamp::MAX).unwrap();
    assert_eq!(node.moment(), Some(MOMENT));
}

#[test]
fn the_record_of_a_release_is_read() {
    let state = tempfile::tempdir().unwrap();
    let released = concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/releases/standby-copies.json");
    let copies = StandbyCopies::new(Store::new(state.path(), None), "a", released.into());
    let Record { label, state, folders, named, idle, .. } = copies.read().unwrap().unwrap();
    let member = Member {
        name: "pvc-1".to_owned(),
        claim: "kept/notes".to_owned(),
        generation: 2,
        source_path: "/srv/a/pvc-1_kept_notes".to_owned(),
        target_path: "/srv/b/pvc-1_kept_notes".to_owned(),
        is_returned: true,
        max_loss_seconds: Some(60),
    };
    assert_eq!(label, Label { source: "node-1".to_owned(), volumes: vec![member] });
    assert_eq!(state, Path::new("/srv/b/.standby/a/.state"));
    assert_eq!(folders, BTreeSet::from([PathBuf::from("/srv/b")]));
    assert_eq!(named, Some(Step::FailOver("2".to_owned())));
    let time = |text: &str| text.parse::<Timestamp>().unwrap();
    assert_eq!(idle, Some((time("2027-01-01T00:00:00.5Z"), time("2027-01-01T00:01:00Z"))));
}
