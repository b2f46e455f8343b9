//! The node's key, with a script in place of `systemd-creds`. The end-to-end test `containers::vm::tpm` has a TPM.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;

/// Seals by reversing the text, for as long as the file `tpm` exists.
const SCRIPT: &str = "#!/bin/sh\n[ -e \"${0%/*}/tpm\" ] && exec rev\necho 'Failed to load key' >&2; exit 1\n";

fn machine() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("creds"), SCRIPT).unwrap();
    fs::set_permissions(directory.path().join("creds"), PermissionsExt::from_mode(0o755)).unwrap();
    directory
}

fn task(directory: &Path, client: &Client, server_key: ServerKey) -> (Task, watch::Receiver<KeyState>) {
    let mut task = NodeKey::new(client.clone(), directory, server_key, true).task;
    task.file.program = directory.join("creds");
    let state = task.state.subscribe();
    (task, state)
}

/// The key of a node without a server, and its file.
async fn boot(directory: &Path) -> (Key, String) {
    let (node, state) = task(directory, &Client::new("a").0, watch::channel(None).1);
    node.run().await;
    let KeyState::Ready(key) = *state.borrow() else { panic!("there is no key") };
    (key, fs::read_to_string(directory.join("secrets.key")).unwrap())
}

#[tokio::test]
async fn a_key_is_sealed_once_there_is_a_tpm_and_outlasts_its_failure() {
    let directory = machine();
    let (directory, tpm) = (directory.path(), directory.path().join("tpm"));
    let (key, plain) = boot(directory).await;
    let text = plain.strip_prefix(r#"{"plain":""#).unwrap().trim_end_matches(['"', '}']);
    fs::write(&tpm, "").unwrap();
    let sealed = boot(directory).await;
    assert!(sealed.0 == key && sealed.1.starts_with(r#"{"sealed":"#) && !sealed.1.contains(text));

    fs::remove_file(&tpm).unwrap();
    let (client, _driver) = Client::new("a");
    let (node, mut state) = task(directory, &client, watch::channel(None).1);
    let task = AbortOnDropHandle::new(tokio::spawn(node.run()));
    assert!(*state.wait_for(|state| *state != KeyState::Pending).await.unwrap() == KeyState::Unavailable);
    let diagnosis = format!("{:?}", client.diagnostics().collect());
    for part in ["may have been cleared", "Failed to load key", "wait for a server"] {
        assert!(diagnosis.contains(part), "{diagnosis}");
    }
    drop(task);
    fs::write(&tpm, "").unwrap();
    assert!(boot(directory).await == sealed, "no server has answered, so the key was kept");
}

#[tokio::test]
async fn a_tpm_that_fails_does_not_leave_a_new_key_unsealed() {
    let directory = machine();
    let (directory, mut file) = (directory.path(), KeyFile::new(directory.path()));
    (file.program, file.device) = (directory.join("creds"), directory.to_owned());
    fs::write(directory.join("tpm"), "").unwrap();
    assert_eq!(file.create().await.unwrap().1, Place::Tpm);
    fs::remove_file(directory.join("tpm")).unwrap();
    let error = file.create().await.err().unwrap().to_string();
    assert!(error.contains("Failed to load key") && error.contains("delete the file"), "{error}");
    file.device = directory.join("absent");
    assert_eq!(file.create().await.unwrap().1, Place::Disk("the machine has no TPM".to_owned()));
}

#[tokio::test]
async fn a_servers_node_follows_the_key_of_the_store_and_keeps_no_file() {
    let (directory, (client, _driver)) = (machine(), Client::new("a"));
    let (server, server_key) = watch::channel(None);
    let (node, mut state) = task(directory.path(), &client, server_key);
    let task = tokio::spawn(node.run());
    state.wait_for(|state| matches!(state, KeyState::Ready(_))).await.unwrap();
    assert!(directory.path().join("secrets.key").exists(), "the store is not encrypted yet");
    for key in [[1; 32], [2; 32]] {
        server.send_replace(Some(key));
        state.wait_for(|state| *state == KeyState::Ready(Key(key))).await.unwrap();
    }
    drop(server);
    task.await.unwrap();
    assert!(!directory.path().join("secrets.key").exists());
}

#[tokio::test]
async fn a_damaged_key_is_not_quoted() {
    let directory = machine();
    for content in [r#"{"plain":"hunter2"}"#, r#"{"hunter2":1}"#, ""] {
        fs::write(directory.path().join("secrets.key"), content).unwrap();
        let error = KeyFile::new(directory.path()).load().await.err();
        assert_eq!(error.as_deref(), Some("the file is damaged or cannot be read"));
    }
}

#[test]
fn only_the_same_key_and_owner_decrypt() {
    let (key, other) = (Key::generate().unwrap(), Key::generate().unwrap());
    let text = key.encrypt("a", b"hunter2".into()).unwrap();
    assert_ne!(text, key.encrypt("a", b"hunter2".into()).unwrap());
    assert_eq!(key.decrypt("a", &text).unwrap(), b"hunter2");
    let refused = [other.decrypt("a", &text), key.decrypt("b", &text), key.decrypt("a", &text[..8])];
    assert_eq!(refused, [None, None, None]);
}
