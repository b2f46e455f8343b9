//! Checkpoints on a real file system.

use std::os::unix::fs::MetadataExt;

use serde_json::{Value, json};

use super::*;

#[test]
fn a_damaged_file_is_an_error_and_a_missing_one_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let checkpoint = Checkpoint::new(directory.path(), "state.json");
    assert_eq!(checkpoint.load::<Vec<u8>>().unwrap(), None);
    for content in [&b""[..], &[0; 4096], b"[1,", b"{}", b"\xff"] {
        std::fs::write(checkpoint.path(), content).unwrap();
        assert!(checkpoint.load::<Vec<u8>>().unwrap_err().to_string().contains("state.json"));
    }
}

#[test]
fn only_a_change_is_written_and_removal_leaves_nothing() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("state.json.7.tmp"), "").unwrap();
    let checkpoint = Checkpoint::new(directory.path(), "state.json");
    let save = || {
        checkpoint.save(&json!({"a": 1})).unwrap();
        checkpoint.path().metadata().unwrap().ino()
    };
    assert_eq!(save(), save());
    checkpoint.append(&json!({"a": 2})).unwrap();
    assert_eq!(checkpoint.load().unwrap(), Some(json!({"a": 2})));
    save();
    assert_eq!(checkpoint.load().unwrap(), Some(json!({"a": 1})));
    checkpoint.remove().unwrap();
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_failed_write_is_repeated_and_only_urgent_changes_and_shutdown_end_a_pause() {
    let directory = tempfile::tempdir().unwrap();
    let blocked = directory.path().join("agent");
    std::fs::write(&blocked, "").unwrap();
    let checkpoint = Checkpoint::new(&blocked, "state.json");
    let ((sender, values), shutdown) = (watch::channel((0, 0)), CancellationToken::new());
    let saved = || checkpoint.load::<Value>().ok().flatten();
    let send = async |value| {
        sender.send_replace(value);
        tokio::time::sleep(MIN_PAUSE / 10).await;
        saved()
    };
    let changes = async {
        assert_eq!(send((1, 0)).await, None);
        std::fs::remove_file(&blocked).unwrap();
        tokio::time::sleep(MIN_PAUSE).await;
        assert_eq!(send((1, 1)).await, Some(json!([1, 0])));
        assert_eq!(send((2, 1)).await, Some(json!([2, 1])));
        assert_eq!(send((2, 2)).await, Some(json!([2, 1])));
        shutdown.cancel();
    };
    tokio::join!(checkpoint.run(values, |value| value.0, &shutdown), changes);
    assert_eq!(saved(), Some(json!([2, 2])));
}

#[tokio::test(start_paused = true)]
async fn a_file_from_long_before_the_boot_is_expired_until_it_is_written_and_then_renewed() {
    let directory = tempfile::tempdir().unwrap();
    let lasting = Checkpoint::new(directory.path(), "state.json");
    let checkpoint =
        Checkpoint::new(directory.path(), "state.json").expiring_after(Some(Duration::from_hours(72)));
    let load_an_hour_after_backdating = async || {
        let in_2020 = std::time::UNIX_EPOCH + Duration::from_secs(1_600_000_000);
        std::fs::File::open(checkpoint.path()).unwrap().set_modified(in_2020).unwrap();
        tokio::time::sleep(expiry::RENEW_INTERVAL + MIN_PAUSE).await;
        checkpoint.load::<[u8; 1]>()
    };
    lasting.save(&[1]).unwrap();
    let ((sender, values), shutdown) = (watch::channel([1]), CancellationToken::new());
    let changes = async {
        assert!(load_an_hour_after_backdating().await.unwrap_err().to_string().contains("expired"));
        assert_eq!(lasting.load().unwrap(), Some([1]));
        sender.send_replace([1]);
        tokio::time::sleep(MIN_PAUSE).await;
        assert_eq!(load_an_hour_after_backdating().await.unwrap(), Some([1]));
        shutdown.cancel();
    };
    tokio::join!(checkpoint.run(values, |_| (), &shutdown), changes);
}
