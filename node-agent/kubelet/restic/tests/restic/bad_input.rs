//! Each failure has its reason, writes no complete snapshot, and harms no older one.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use litek8s_protocol::backup::{Failure, Reason};
use rustix::net::{AddressFamily, SocketType};

use super::{Fixture, restic};

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Failure>, reason: Reason) {
    let failure = result.unwrap_err();
    println!("{failure:?}");
    assert!(failure.reason == reason && !failure.message.contains("hunter"), "{failure:?}");
}

#[test]
fn a_missing_silent_or_damaged_repository_and_a_wrong_password_are_told_apart() {
    let fixture = Fixture::new("");
    let open = |name: &str, password| restic(fixture.path(name).to_str().unwrap(), password).id();
    assert_eq!(open("repository", "hunter2").unwrap().len(), 64);
    assert_fails(open("repository", "hunter3"), Reason::WrongPassword);
    assert_fails(open("elsewhere", "hunter2"), Reason::NotFound);
    fixture.shell("head -c 150 /dev/urandom > ../repository/config");
    assert_fails(open("repository", "hunter2"), Reason::Damaged);

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = restic(&format!("rest:http://{}/", listener.local_addr().unwrap()), "hunter2");
    assert_fails(silent.with_idle_timeout(Duration::from_secs(1)).id(), Reason::Unreachable);
}

#[test]
fn a_closed_port_is_reported_without_running_restic() {
    // A socket that is bound but does not listen keeps the port from others.
    let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    rustix::net::bind(&socket, &SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let address = SocketAddr::try_from(rustix::net::getsockname(&socket).unwrap()).unwrap();
    let failure = restic(&format!("rest:http://{address}/"), "hunter2").id().unwrap_err();
    assert!(
        failure.message.starts_with(&format!("failed to connect to {address}: Connection refused")),
        "{failure}"
    );
    assert_eq!(failure.reason, Reason::Unreachable);
}

mod long {
    use std::process::Stdio;
    use std::time::Duration;

    use litek8s_protocol::backup::Reason;
    use nix::sched::{CloneFlags, unshare};
    use rustix::mount::{MountPropagationFlags, mount_change};
    use tokio_util::sync::CancellationToken;

    use super::assert_fails;
    use crate::{DESCRIBE, Fixture};

    #[test]
    fn a_full_repository_and_a_full_node_leave_the_older_backup() {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).unwrap();
        let fixture = Fixture::new(
            "echo 0 > file; for d in ../disk ../repository; do mkdir $d; mount -t tmpfs -o size=4M none $d; done",
        );
        let older = fixture.shell(DESCRIBE);
        fixture.back_up(&mut |_| {}).unwrap();
        assert_fails(
            fixture.back_up(&mut |_| drop(fixture.shell("yes | head -c 8M > file"))),
            Reason::NodeDiskFull,
        );
        fixture.shell("head -c 8M /dev/urandom > file");
        assert_fails(fixture.back_up(&mut |_| {}), Reason::Full);
        assert_eq!((fixture.complete_snapshots(), fixture.restored()), (1, older));
        fixture.shell("umount ../disk ../repository");
    }

    #[test]
    fn a_freeze_that_runs_out_and_a_cancelled_backup_do_not_count() {
        let mut fixture = Fixture::new("");
        assert_fails(
            fixture.back_up_within(Duration::ZERO, &mut |_| drop(fixture.shell("date > busy"))),
            Reason::FreezeFailed,
        );
        for at in ["Uploading", "Staging", "Freeze", "Finishing"] {
            let cancel = CancellationToken::new();
            fixture.restic = fixture.restic.with_cancel(cancel.clone());
            let result = fixture.back_up(&mut |step| {
                if step == at { cancel.cancel() } else { drop(fixture.shell("date > busy")) }
            });
            assert_fails(result, Reason::Cancelled);
        }
        fixture.restic = fixture.restic.with_cancel(CancellationToken::new());
        assert_eq!(fixture.complete_snapshots(), 0);
    }

    #[test]
    fn the_lock_of_another_restic_stays_and_a_damaged_pack_is_found() {
        let fixture = Fixture::new("head -c 1M /dev/urandom > file");
        let first = fixture.back_up(&mut |_| {}).unwrap();
        let mut other =
            fixture.command("exec restic -q backup --stdin").stdin(Stdio::piped()).spawn().unwrap();
        fixture.shell(
            "for i in $(seq 600); do ls ../repository/locks | grep -qv tmp && exit; sleep 0.1; done; false",
        );
        fixture.restic.unlock().unwrap();
        assert_fails(fixture.restic.check(None), Reason::Locked);
        other.wait().unwrap();

        fixture.back_up(&mut |_| {}).unwrap();
        fixture
            .restic
            .forget(&[first.snapshot, "0".repeat(64)])
            .and_then(|()| fixture.restic.prune())
            .unwrap();
        assert_eq!(fixture.complete_snapshots(), 1);
        fixture.restic.check(Some("100%")).unwrap();
        fixture.shell("echo damage | dd of=$(ls -S ../repository/data/*/* | head -1) conv=notrunc");
        assert_fails(fixture.restic.check(Some("100%")), Reason::Damaged);
        fixture.shell("for file in ../repository/index/*; do echo damage | dd of=$file conv=notrunc; done");
        assert_fails(fixture.back_up(&mut |_| {}), Reason::Damaged);
    }
}

#[test]
fn the_id_of_a_folder_is_remembered_until_the_password_a_key_or_the_repository_changes() {
    let (fixture, known) = (Fixture::new(""), litek8s_restic::KnownFolder::default());
    let folder = fixture.path("repository");
    let first = known.id(&fixture.restic, &folder).unwrap();
    // This one cannot start restic.
    let cancel = tokio_util::sync::CancellationToken::new();
    cancel.cancel();
    assert_eq!(known.id(&fixture.restic.clone().with_cancel(cancel), &folder).unwrap(), first);

    let reason = |restic| known.id(restic, &folder).unwrap_err().reason;
    let mistyped = restic(folder.to_str().unwrap(), "hunter3");
    assert_eq!(reason(&mistyped), Reason::WrongPassword);
    fixture.shell("rm ../repository/keys/*");
    assert_eq!(reason(&fixture.restic), Reason::WrongPassword);
    fixture.shell("rm -r ../repository");
    assert_eq!(reason(&fixture.restic), Reason::NotFound);
    fixture.restic.init().unwrap();
    assert_ne!(known.id(&fixture.restic, &folder).unwrap(), first);
}
