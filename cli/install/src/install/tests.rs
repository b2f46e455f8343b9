//! What is left when the daemon of a changed installation ends.

use std::path::Path;

use super::*;
use crate::binary::{LOCAL, PREVIOUS, RUNNING};
use crate::testing::{Fixture, flags, program};

const UNIT: &str = "/etc/systemd/system/litek8s-server.service";
const READY: &str = "ActiveState=active\nMainPID=7";
const FAILING: &str = "ActiveState=activating\nSubState=auto-restart";

/// A server whose process runs the program "one".
fn server() -> Fixture {
    let fixture = Fixture::new();
    fixture.answer("systemctl", "");
    fixture.answer("journalctl", "the reason");
    fixture.install(Role::Server, "--tls-san a").unwrap();
    for file in [LOCAL, "/proc/7/exe"] {
        fixture.write(file, "one");
    }
    fixture
}

/// Installs `binary` over a unit in the state `before`. The first start fails, and a later one would work.
fn fail(fixture: &Fixture, before: &str, binary: &str, line: &str) -> String {
    let states = [(before, 1), (before, 1), (FAILING, 2), (FAILING, 2), (FAILING, 2), (READY, 3)];
    let mut states = states.map(|(state, id)| format!("{state}\nInvocationID={id}")).to_vec();
    if before == FAILING {
        // It is read again after it was stopped.
        states.insert(0, states[0].clone());
    }
    fixture.answers("systemctl show", states);
    fixture.write(RUNNING, binary);
    let (role, options) = (Role::Server, Options::default());
    let request = Request { role, options: &options, flags: flags(role, line), token_in_environment: false };
    let plan = Plan::new(&fixture.machine, &program(), &request).unwrap();
    let error = apply(&fixture.machine, &plan, &options, &CancellationToken::new()).unwrap_err().to_string();
    assert!(error.contains("Its last log lines:\nthe reason\n"), "{error}");
    error
}

#[test]
fn a_change_of_flags_is_undone() {
    let fixture = server();
    let unit = fixture.machine.read(UNIT);
    let error = fail(&fixture, READY, "one", "--tls-san b");
    assert!(error.ends_with("the service runs as before"), "{error}");
    assert_eq!(fixture.machine.read(UNIT), unit);
    assert!(!fixture.machine.exists(PREVIOUS));
    let calls = fixture.calls();
    let last = |start: &str| calls.iter().rposition(|call| call.starts_with(start)).unwrap();
    assert!(last("journalctl") > last("systemctl restart"), "{calls:?}");
    assert!(last("systemctl restart") > last("systemctl daemon-reload"), "{calls:?}");
    assert_eq!(calls.iter().filter(|call| call.starts_with("systemctl restart")).count(), 2);
}

#[test]
fn an_upgrade_stays_and_the_last_binary_that_worked_is_kept() {
    for before in [READY, "ActiveState=inactive"] {
        let fixture = server();
        let binaries = || [LOCAL, PREVIOUS].map(|file| fixture.machine.read(file).unwrap());
        let error = fail(&fixture, before, "two", "--tls-san b");
        assert!(error.ends_with("/usr/local/bin/litek8s.previous install"), "{error}");
        assert!(fixture.machine.read(UNIT).unwrap().contains("--tls-san=b"));
        assert_eq!(binaries(), ["two", "one"]);
        fail(&fixture, FAILING, "three", "");
        assert_eq!(binaries(), ["three", "one"]);
    }
}

#[test]
fn a_unit_written_by_hand_comes_back_or_is_named() {
    let by_hand = "[Service]\nExecStart=/usr/local/bin/litek8s apiserver\nEnvironment=A=b\n";
    let fixture = server();
    fixture.write(UNIT, by_hand);
    let files = fixture.files(Path::new("/etc"));
    fail(&fixture, READY, "one", "");
    assert_eq!(fixture.machine.read(UNIT).unwrap(), by_hand);
    assert_eq!(fixture.files(Path::new("/etc")), files);

    let (error, kept) = (fail(&fixture, READY, "two", ""), format!("{UNIT}.d/replaced-unit.txt"));
    assert!(error.contains(&format!("\n  install {PREVIOUS} {LOCAL}\n  mv {kept} {UNIT};")), "{error}");
    assert_eq!(fixture.machine.read(kept).unwrap(), by_hand);
}
