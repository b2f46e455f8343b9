//! Changes of role, by the files that they leave and the programs that they run.

use std::ffi::OsString;
use std::path::Path;

use tokio_util::sync::CancellationToken;

use super::*;
use crate::install::apply;
use crate::options::Uninstall;
use crate::testing::{Fixture, command, flags, program, token};

const URL: &str = "https://192.0.2.1:6443";
const RESET: &str = "/proc/self/exe server reset";

fn joining(role: Role) -> String {
    match role {
        Role::Agent => format!("--join {URL} --token {}", token("node")),
        Role::Server | Role::Witness => format!("--server {URL} --token {}", token("server")),
    }
}

fn machine_of(role: Role, more: &str) -> Fixture {
    let fixture = Fixture::new();
    fixture.answer("systemctl", "ActiveState=inactive");
    fixture.write(binary::RUNNING, "program");
    fixture.install(role, &format!("{} --node-name pi {more}", joining(role))).unwrap();
    fixture.write("/var/lib/litek8s/agent-token", &token("node"));
    fixture.write("/var/lib/litek8s-witness/raft/log", "");
    fixture
}

fn change_with(fixture: &Fixture, program: &Program, role: Role, line: &str) -> anyhow::Result<Vec<String>> {
    let options: Options = clap::Parser::parse_from(["install", "--change-role", "--timeout=0"]);
    let request = Request { role, options: &options, flags: flags(role, line), token_in_environment: false };
    let plan = Plan::new(&fixture.machine, program, &request)?;
    for plan in remaining_node(&fixture.machine, program, &plan, &options)?.iter().chain([&plan]) {
        apply(&fixture.machine, plan, &options, &CancellationToken::new())?;
    }
    Ok(plan.change.notes)
}

fn change(fixture: &Fixture, role: Role) -> anyhow::Result<Vec<String>> {
    change_with(fixture, &program(), role, &joining(role))
}

fn roles(fixture: &Fixture) -> Vec<Role> {
    Role::ALL.into_iter().filter(|role| unit::is_managed(&fixture.machine, *role)).collect()
}

fn installed(fixture: &Fixture, role: Role) -> String {
    Installed::find(&fixture.machine, &program(), role).unwrap().unwrap().flags.words().join(" ")
}

#[test]
fn every_change_keeps_the_name_and_the_node_and_can_be_repeated() {
    use Role::{Agent, Server, Witness};
    for (from, to, expected) in [
        (Agent, Server, &[Server][..]),
        (Agent, Witness, &[Agent, Witness]),
        (Server, Agent, &[Agent]),
        (Server, Witness, &[Agent, Witness]),
        (Witness, Server, &[Server]),
        (Witness, Agent, &[Agent]),
    ] {
        let node = if from == Witness { "" } else { "--node-dir /srv/node --node-ip 192.0.2.7" };
        let fixture = machine_of(from, node);
        let pods = fixture.machine.read(unit::path(unit::PODS));
        // Without an answer for the reset, the first run ends in the middle.
        assert!(change(&fixture, to).unwrap_err().to_string().contains("server reset"), "{from:?} {to:?}");
        fixture.answer(RESET, "");
        for _ in 0..2 {
            change(&fixture, to).unwrap();
            assert_eq!(roles(&fixture), expected, "{from:?} to {to:?}");
            for &role in expected {
                let line = installed(&fixture, role);
                assert!(line.contains("--node-name=pi"), "{line}");
                let is_former_node = role != Witness && from != Witness;
                assert_eq!(
                    line.contains("=/srv/node") && line.contains("=192.0.2.7"),
                    is_former_node,
                    "{line}"
                );
                let user = if role == Agent { "node" } else { "server" };
                assert_eq!(fixture.machine.read(role.file("-token")).unwrap().trim(), token(user));
            }
            assert!(pods.is_none() || fixture.machine.read(unit::path(unit::PODS)) == pods);
            assert_eq!(fixture.machine.exists(from.file("-token")), expected.contains(&from));
            assert_eq!(fixture.machine.exists(KUBECONFIG_LINK), to == Server);
        }
    }
}

#[test]
fn a_former_server_is_stopped_and_reset_before_the_agent_starts() {
    let fixture = machine_of(Role::Server, "--tls-san a");
    fixture.write("/etc/litek8s/server.env", "HTTPS_PROXY=http://proxy\nLITEK8S_TOKEN=secret\n");
    fixture.write("/etc/systemd/system/litek8s-server.service.d/own.conf", "[Service]\nNice=1\n");
    fixture.answer(RESET, "");
    change(&fixture, Role::Agent).unwrap();
    let calls = fixture.calls();
    let at = |start: &str| calls.iter().position(|call| call.starts_with(start)).unwrap();
    assert!(at("systemctl disable --quiet --now litek8s-server") < at(RESET), "{calls:?}");
    assert!(at(RESET) < at("systemctl restart --no-block litek8s-agent"), "{calls:?}");
    assert!(!installed(&fixture, Role::Agent).contains("listen"));
    assert_eq!(fixture.machine.read("/etc/litek8s/agent.env").unwrap(), "HTTPS_PROXY=http://proxy\n");
    for kept in ["/etc/litek8s/server.env.former", "/etc/systemd/system/litek8s-agent.service.d/own.conf"] {
        assert!(fixture.machine.exists(kept), "{kept}");
    }
}

#[test]
fn a_change_that_is_not_asked_for_or_would_lose_the_node_is_refused() {
    for (from, to) in
        [(Role::Server, Role::Agent), (Role::Server, Role::Witness), (Role::Witness, Role::Server)]
    {
        let error = machine_of(from, "").install(to, &joining(to)).unwrap_err().to_string();
        assert!(
            error.contains("`litek8s server remove NAME`") && error.ends_with("--change-role"),
            "{error}"
        );
    }
    let fixture = machine_of(Role::Agent, "");
    let (before, join) = (fixture.files(Path::new("/")), joining(Role::Server));
    for (line, words) in [
        (String::new(), "needs --server"),
        (format!("{join} --node-name other"), "cannot rename it"),
        (format!("{join} --node-dir /other"), "cannot change it"),
        (format!("--server {URL} --token {}", token("node")), "only lets nodes join"),
    ] {
        let error = change_with(&fixture, &program(), Role::Server, &line).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
        assert_eq!(fixture.files(Path::new("/")), before);
    }
}

/// A program for which the agent's configuration file has settings.
fn program_with_settings() -> Program {
    Program::new(command(), |mut words| {
        if words.contains(&OsString::from("--config=/etc/litek8s/agent.yaml")) {
            words.extend(["--node-name=007", "--node-ip=192.0.2.7", "--node-ip=fd00::7"].map(OsString::from));
        }
        Ok(command().try_get_matches_from(words)?)
    })
}

#[test]
fn settings_move_into_the_new_file_unless_it_has_some() {
    for prepared in [None, Some("tls-san: a\n")] {
        let fixture = Fixture::new();
        fixture.answer("systemctl", "");
        fixture.write(binary::RUNNING, "program");
        fixture.install(Role::Agent, &joining(Role::Agent)).unwrap();
        fixture.write("/etc/litek8s/agent.yaml", "mine");
        prepared.iter().for_each(|text| fixture.write("/etc/litek8s/server.yaml", text));
        let notes =
            change_with(&fixture, &program_with_settings(), Role::Server, &joining(Role::Server)).unwrap();
        let moved = format!("{EMPTY_CONFIG}node-name: \"007\"\nnode-ip: [\"192.0.2.7\",\"fd00::7\"]\n");
        assert_eq!(fixture.machine.read("/etc/litek8s/server.yaml").unwrap(), prepared.unwrap_or(&moved));
        assert_eq!(installed(&fixture, Role::Server).contains("--node-name=007"), prepared.is_some());
        assert_eq!(notes.iter().any(|note| note.ends_with("not kept: node-ip")), prepared.is_some());
        assert_eq!(fixture.machine.read("/etc/litek8s/agent.yaml.former").unwrap(), "mine");
    }
}

#[test]
fn a_witness_is_uninstalled_unless_its_unit_was_written_by_hand() {
    let (fixture, path) = (machine_of(Role::Witness, ""), unit::path("litek8s-witness.service"));
    assert!(!fixture.machine.exists(unit::path(unit::PODS)) && !fixture.machine.exists(KUBECONFIG_LINK));
    let uninstall =
        || Uninstall { delete_data: true, delete_volumes: false }.remove(&fixture.machine, &program());
    uninstall().unwrap();
    assert_eq!(fixture.files(Path::new("/")), [binary::RUNNING]);
    fixture.write(&path, "[Service]\nUser=witness\nExecStart=/opt/litek8s witness\n");
    uninstall().unwrap();
    assert!(fixture.machine.exists(&path) && roles(&fixture).is_empty());
}
