//! New installations, upgrades and takeovers, by the files that they write.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;
use crate::testing::{Fixture, program, token};

const JOIN: &str = "--join https://192.0.2.1:6443";

fn installed(fixture: &Fixture, role: Role) -> String {
    Installed::find(&fixture.machine, &program(), role).unwrap().unwrap().flags.words().join(" ")
}

fn refusal(fixture: &Fixture, role: Role, line: &str) -> String {
    let before = fixture.files(Path::new("/"));
    let error = fixture.install(role, line).unwrap_err();
    assert_eq!(fixture.files(Path::new("/")), before);
    format!("{error:#}")
}

#[test]
fn a_new_server_serves_others_and_is_a_node() {
    let fixture = Fixture::new();
    fixture.install(Role::Server, "--cluster-init").unwrap();
    assert_eq!(
        installed(&fixture, Role::Server),
        "--cluster-init --node-dir=/var/lib/litek8s/agent --listen=0.0.0.0:6443 --manage-firewall=true \
         --manage-sysctls=true --config=/etc/litek8s/server.yaml"
    );
    let text = fixture.machine.read(unit::path("litek8s-server.service")).unwrap();
    for line in ["Wants=network-online.target litek8s-pods.service", "Type=notify", "KillMode=process"] {
        assert!(text.lines().any(|found| found == line), "{text}");
    }
    assert!(fixture.machine.read(unit::path(unit::PODS)).unwrap().contains("\nDelegate=yes\n"));
    let link = fixture.machine.path("/etc/litek8s/kubeconfig.yaml").read_link().unwrap();
    assert_eq!(link, Path::new("/var/lib/litek8s/admin.kubeconfig"));
    assert!(refusal(&fixture, Role::Agent, JOIN).contains("is already a node (litek8s-server.service"));
}

#[test]
fn a_chosen_token_is_moved_out_of_the_unit() {
    for (role, flags) in [(Role::Server, "--cluster-init"), (Role::Agent, JOIN)] {
        let fixture = Fixture::new();
        fixture.install(role, &format!("{flags} --token chosen")).unwrap();
        assert_eq!(fixture.machine.read(role.file("-token")).unwrap(), "chosen\n");
        assert!(!installed(&fixture, role).contains("chosen"));
    }
}

#[test]
fn the_token_is_only_in_a_private_file() {
    let (fixture, token) = (Fixture::new(), token("node"));
    assert!(refusal(&fixture, Role::Agent, JOIN).contains("the join token is needed"));
    let as_server = format!("--server https://192.0.2.1:6443 --token {token}");
    assert!(refusal(&fixture, Role::Server, &as_server).contains("only lets nodes join"));
    assert!(refusal(&fixture, Role::Server, &format!("--token {token}")).contains("--token needs --server"));
    fixture.install(Role::Agent, &format!("{JOIN} --token {token}")).unwrap();
    let mut holders = fixture.files(Path::new("/"));
    holders.retain(|file| fixture.machine.read(file).unwrap().contains(&token));
    assert_eq!(holders, ["/etc/litek8s/agent-token"]);
    assert_eq!(fixture.machine.path(&holders[0]).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(installed(&fixture, Role::Agent).contains("--token-file=/etc/litek8s/agent-token"));
}

#[test]
fn an_upgrade_changes_only_the_flags_that_it_names() {
    let fixture = Fixture::new();
    fixture.install(Role::Server, "--cluster-init --tls-san a\u{a0}$b%c --node-name old").unwrap();
    fixture.write("/etc/litek8s/server.yaml", "edited");
    let mut options = Options::default();
    options.unset.push("cluster-init".to_owned());
    fixture.install_with(Role::Server, "--node-name new", &options).unwrap();
    assert_eq!(
        installed(&fixture, Role::Server),
        "--tls-san=a $b%c --node-dir=/var/lib/litek8s/agent --listen=0.0.0.0:6443 --manage-firewall=true \
         --manage-sysctls=true --node-name=new --config=/etc/litek8s/server.yaml"
    );
    assert_eq!(fixture.machine.read("/etc/litek8s/server.yaml").unwrap(), "edited");
    assert!(refusal(&fixture, Role::Server, "--data-dir /other").contains("directory is /var/lib/litek8s,"));
    assert!(refusal(&fixture, Role::Server, "--node-nam x").contains("--node-name"));
}

#[test]
fn a_skipped_check_stays_skipped_until_it_is_unset() {
    let fixture = Fixture::new();
    for (line, expected) in [
        ("--skip-check ports", "ports"),
        ("", "ports"),
        ("--skip-check clock --skip-check ports", "clock ports"),
        ("--unset skip-check", ""),
    ] {
        let options: Options = clap::Parser::parse_from(format!("install {line}").split_whitespace());
        fixture.install_with(Role::Server, "", &options).unwrap();
        let (options, flags) = (&Options::default(), Flags::default());
        let upgrade = Request { role: Role::Server, options, flags, token_in_environment: false };
        assert_eq!(Plan::new(&fixture.machine, &program(), &upgrade).unwrap().skipped.join(" "), expected);
    }
}

#[test]
fn units_written_by_hand_keep_their_flags_and_settings() {
    let fixture = Fixture::new();
    let by_hand = |command: &str, more: &str| {
        format!(
            "[Unit]\nDescription=litek8s\nWants=network-online.target\nAfter=network-online.target\n\n[Service]\n\
             ExecStart=/usr/local/bin/litek8s {command}\nRestart=always\n{more}\n[Install]\nWantedBy=multi-user.target\n"
        )
    };
    let agent = by_hand(
        &format!("--log debug agent {JOIN} --token-file /etc/litek8s/agent-token"),
        "RestartSec=3\nKillMode=process\nEnvironment=HTTPS_PROXY=http://proxy\nEnvironmentFile=/etc/mine\n",
    );
    fixture.write(&unit::path("litek8s-server.service"), &by_hand("apiserver --listen 0.0.0.0:6443", ""));
    fixture.write(&unit::path("litek8s-agent.service"), &agent);
    fixture.write("/var/lib/litek8s/agent/runtime/parent.lock", "");
    let parent =
        std::fs::File::open(fixture.machine.path("/var/lib/litek8s/agent/runtime/parent.lock")).unwrap();
    parent.lock().unwrap();
    fixture.answer("systemctl show", "ActiveState=inactive");
    for role in [Role::Server, Role::Agent, Role::Agent] {
        fixture.install(role, "").unwrap();
    }
    assert_eq!(installed(&fixture, Role::Server), "--listen=0.0.0.0:6443 --config=/etc/litek8s/server.yaml");
    assert_eq!(
        installed(&fixture, Role::Agent),
        "--log=debug --join=https://192.0.2.1:6443 --token-file=/etc/litek8s/agent-token \
         --config=/etc/litek8s/agent.yaml"
    );
    let drop_in =
        |role: Role, name: &str| fixture.machine.read(format!("{}/{name}", unit::drop_ins(&role.unit())));
    assert_eq!(drop_in(Role::Server, "kept.conf"), None);
    let kept = drop_in(Role::Agent, "kept.conf").unwrap();
    assert!(
        kept.ends_with(".\n[Service]\nEnvironment=HTTPS_PROXY=http://proxy\nEnvironmentFile=/etc/mine\n"),
        "{kept}"
    );
    assert_eq!(drop_in(Role::Agent, "replaced-unit.txt"), Some(agent));
    assert!(fixture.machine.exists(unit::POSTPONEMENT));
}

#[test]
fn a_unit_that_would_not_work_afterwards_is_left_alone() {
    let fixture = Fixture::new();
    let path = unit::path("litek8s-server.service");
    fixture.write(&path, "[Service]\nUser=litek8s\nExecStart=/usr/local/bin/litek8s apiserver\n");
    assert!(refusal(&fixture, Role::Server, "").contains("sets a non-root user"));
    fixture.write(&path, "[Service]\nExecStart=/usr/local/bin/litek8s apiserver $FLAGS\n");
    assert!(refusal(&fixture, Role::Server, "").contains("a variable or a specifier"));
    fixture.write(
        &format!("{path}.d/override.conf"),
        "[Service]\nExecStart=\nExecStart=/bin/litek8s apiserver\n",
    );
    assert!(refusal(&fixture, Role::Server, "").contains("override.conf replaces the unit's ExecStart"));
}

#[test]
fn a_path_relative_to_the_working_directory_is_refused() {
    let (fixture, path) = (Fixture::new(), unit::path("litek8s-server.service"));
    let by_hand = |more: &str| format!("[Service]\nExecStart=/usr/local/bin/litek8s apiserver {more}\n");
    fixture.write(&path, &by_hand("--data-dir data\nWorkingDirectory=/srv"));
    let error = refusal(&fixture, Role::Server, "");
    assert!(error.starts_with("--data-dir of") && error.contains("use an absolute path"), "{error}");
    fixture.write(&path, &by_hand("--node-dir node"));
    fixture.write(&format!("{path}.d/override.conf"), "[Service]\nWorkingDirectory=/srv\n");
    assert!(refusal(&fixture, Role::Server, "").contains("is relative to WorkingDirectory=/srv"));
    fixture.write(&path, &by_hand("--data-dir /srv/data"));
    fixture.install(Role::Server, "").unwrap();
}
