//! The store on a real file system.

use k8s_openapi::jiff::SignedDuration;
use litek8s_protocol::local_path::inventory::Generation;
use tempfile::TempDir;

use super::*;

/// A store with the volume `pvc-1` in a folder of its class, and that volume's path.
fn with_volume() -> (TempDir, Store, PathBuf) {
    let state = tempfile::tempdir().unwrap();
    let (store, path) = (Store::new(state.path(), None), state.path().join("disk/pvc-1_ns_data"));
    store.open("pvc-1", &path, true).unwrap();
    fs::write(path.join("rows"), "precious").unwrap();
    (state, store, path)
}

#[tokio::test(start_paused = true)]
async fn trash_from_before_a_long_downtime_is_kept_for_another_day() {
    let (_state, store, path) = with_volume();
    store.delete("pvc-1", &path).unwrap();
    let slot = entries(trash::directory(folder_of(&path))).unwrap().remove(0);
    let deleted = Timestamp::now() - SignedDuration::from_hours(14 * 24);
    fs::rename(&slot, slot.with_file_name(deleted.as_nanosecond().to_string())).unwrap();
    tokio::time::advance(Duration::from_hours(23)).await;
    assert!(store.collect_garbage(store.expiry_time(), |_| false));
    assert!(store.list()[0].expires > Some(Time(Timestamp::now())));
    tokio::time::advance(Duration::from_hours(1)).await;
    assert!(!store.collect_garbage(store.expiry_time(), |_| false));
}

#[test]
fn without_its_disk_a_folder_gets_no_volume_and_loses_none() {
    let (state, store, path) = with_volume();
    let (disk, away) = (state.path().join("disk"), state.path().join("away"));
    let other = disk.join("pvc-2_ns_other");
    fs::rename(&disk, &away).unwrap();
    for result in
        [store.open("pvc-1", &path, true), store.open("pvc-2", &other, true), store.delete("pvc-1", &path)]
    {
        assert!(result.unwrap_err().to_string().contains("is missing"));
    }
    assert!(!disk.exists() && store.list()[0].location.is_none());
    fs::rename(&away, &disk).unwrap();
    store.open("pvc-1", &path, true).unwrap();
    store.open("pvc-2", &other, true).unwrap();
    assert!(path.join("rows").exists() && other.is_dir());
}

#[test]
fn only_a_new_volume_under_its_own_name_is_created() {
    let state = tempfile::tempdir().unwrap();
    let store = Store::new(state.path(), None);
    // An earlier release keeps no records.
    let old = store.folder.join("pvc-0_ns_data");
    fs::create_dir_all(&old).unwrap();
    store.adopt().unwrap();
    fs::remove_dir(old).unwrap();
    for (volume, name, is_new) in
        [("pvc-0", "pvc-0_ns_data", true), ("pvc-1", "pvc-1_ns_data", false), ("pvc-1", "etc", true)]
    {
        let path = store.folder.join(name);
        assert!(store.open(volume, &path, is_new).is_err() && !path.exists(), "{name}");
    }
}

#[test]
fn a_deleted_volume_comes_back_for_a_pod_until_a_day_has_passed() {
    let (_state, store, path) = with_volume();
    let after = |hours| Timestamp::now() + SignedDuration::from_hours(hours);
    (0..2).for_each(|_| store.delete("pvc-1", &path).unwrap());
    assert!(store.collect_garbage(after(23), |_| false));
    assert!(!path.exists() && store.list()[0].expires.is_some());
    store.open("pvc-1", &path, false).unwrap();
    assert!(!store.collect_garbage(after(25), |_| true) && path.join("rows").exists());

    store.delete("pvc-1", &path).unwrap();
    assert!(!store.collect_garbage(after(25), |_| false));
    assert!(store.open("pvc-1", &path, false).is_err());
    assert!(store.list().is_empty() && entries(trash::directory(folder_of(&path))).unwrap().is_empty());
}

#[test]
fn a_replaced_directory_is_still_an_older_copy_when_its_successor_is_erased() {
    for keeps_former in [true, false] {
        let state = tempfile::tempdir().unwrap();
        let store = Store::new(state.path(), None);
        let [former, restored] =
            ["pvc-1_ns_data", "pvc-1_ns_data_restored-a-0"].map(|it| store.folder.join(it));
        store.open("pvc-1", &former, true).unwrap();
        fs::create_dir(&restored).unwrap();
        store.open("pvc-1", &restored, false).unwrap();
        let generation = Generation::parse(&format!("5:n1:{}", restored.display())).unwrap();
        store.record_generation("n1", "pvc-1", generation).unwrap();
        if !keeps_former {
            fs::remove_dir(&former).unwrap();
        }

        store.delete("pvc-1", &restored).unwrap();
        assert!(!store.collect_garbage(Timestamp::now() + SignedDuration::from_hours(25), |_| false));
        let inventory = store.inventory("n1");
        assert_eq!(inventory.made_for("n1", "ns/data"), []);
        assert_eq!(
            (inventory.entries.len(), inventory.generations.len()),
            (keeps_former.into(), keeps_former.into())
        );
    }
}

#[test]
fn a_short_disk_loses_only_the_oldest_trash() {
    let (_state, store, path) = with_volume();
    let newer = path.with_file_name("pvc-0_ns_data");
    store.open("pvc-0", &newer, true).unwrap();
    store.delete("pvc-1", &path).unwrap();
    store.delete("pvc-0", &newer).unwrap();
    assert!(store.collect_garbage(Timestamp::now(), |folder| trash::list(folder).len() > 1));
    assert_eq!([&path, &newer].map(|path| store.restore(path).unwrap()), [false, true]);
}

#[test]
fn an_interrupted_erasure_is_finished_and_never_restored() {
    let (_state, store, path) = with_volume();
    store.delete("pvc-1", &path).unwrap();
    in_trash(&path).unwrap().give_up().unwrap();
    assert!(store.open("pvc-1", &path, true).is_err());
    store.collect_garbage(Timestamp::now(), |_| false);
    assert!(entries(trash::directory(folder_of(&path))).unwrap().is_empty());
}

#[test]
fn an_imported_directory_is_never_deleted_and_its_folder_is_left_alone() {
    let state = tempfile::tempdir().unwrap();
    let (store, path) = (Store::new(state.path(), None), state.path().join("k3s/pvc-1_ns_data"));
    fs::create_dir_all(&path).unwrap();
    store.open("imported-a", &path, false).unwrap();
    assert!(store.delete("imported-a", &path).is_err() && store.delete("pvc-1", &path).is_err());
    assert_eq!(entries(folder_of(&path)).unwrap(), [path]);
}

#[test]
fn the_records_and_the_trash_of_0_2_0_are_read() {
    let state = tempfile::tempdir().unwrap();
    let path = state.path().join("disk/pvc-1_ns_data");
    for directory in ["volumes", "disk/.trash/1800000000000000000/pvc-1_ns_data"] {
        fs::create_dir_all(state.path().join(directory)).unwrap();
    }
    std::os::unix::fs::symlink(&path, state.path().join("volumes/pvc-1")).unwrap();
    let listed = Store::new(state.path(), None).list().remove(0);
    assert_eq!((listed.path, listed.expires.unwrap().0.as_second()), (path, 1_800_086_400));
}

#[test]
fn a_pattern_names_the_directory_and_only_one_made_for_the_volume_is_deleted() {
    let state = tempfile::tempdir().unwrap();
    let store = Store::new(state.path(), None);
    let entry = |volume: &str| store.folder.join(format!("{volume}_ns_data"));
    let open =
        |volume, path, is_new| store.open_linked(volume, &entry(volume), &store.folder.join(path), is_new);
    let rows = store.folder.join("ns/data/rows");
    open("pvc-1", "ns/data", true).unwrap();
    fs::write(&rows, "precious").unwrap();
    for path in ["ns", "ns/data/inner", "../beside"] {
        assert!(open("pvc-2", path, true).is_err(), "{path}");
    }
    store.delete("pvc-1", &entry("pvc-1")).unwrap();
    assert!(!rows.exists() && store.deleted() == ["pvc-1"]);
    open("pvc-1", "ns/data", false).unwrap();

    open("pvc-2", "ns/data", true).unwrap();
    ["pvc-1", "pvc-2"].into_iter().for_each(|volume| store.delete(volume, &entry(volume)).unwrap());
    assert!(!store.collect_garbage(Timestamp::now(), |_| true) && rows.exists());
}

#[test]
fn a_received_volume_is_whole_or_absent_and_is_never_replaced() {
    let (_source, _, path) = with_volume();
    let mut stream = Vec::new();
    litek8s_volume::archive::send(&path, &mut stream).unwrap();
    let state = tempfile::tempdir().unwrap();
    let store = Store::new(state.path(), None);
    let (entry, lock) = (store.folder.join("pvc-1_ns_data"), store.lock("pvc-1").unwrap());
    let receive = |entry: &Path, mut stream: &[u8]| lock.receive(entry, &mut stream, &Default::default());
    assert!(receive(&store.folder.join("etc"), &stream).is_err());
    assert!(receive(&entry, &stream[..stream.len() - 1]).is_err());
    assert!(!entry.exists() && entries(trash::directory(&store.folder)).unwrap().is_empty());

    (0..2).for_each(|_| receive(&entry, &stream).unwrap());
    assert!(store.check_vacant("pvc-1", &entry, &entry).is_err() && store.delete("pvc-1", &entry).is_err());
    fs::write(entry.join("rows"), "newer").unwrap();
    assert!(receive(&entry, &stream).is_err());
    assert_eq!(fs::read_to_string(entry.join("rows")).unwrap(), "newer");
}

#[test]
fn the_trash_of_a_volume_that_has_moved_back_is_never_restored() {
    let (_state, store, path) = with_volume();
    let mut stream = Vec::new();
    litek8s_volume::archive::send(&path, &mut stream).unwrap();
    store.delete("pvc-1", &path).unwrap();
    store.lock("pvc-1").unwrap().receive(&path, &mut &stream[..], &Default::default()).unwrap();
    fs::remove_dir_all(&path).unwrap();
    assert!(store.open("pvc-1", &path, false).is_err());
}
