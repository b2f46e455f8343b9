//! The cluster file as people save it, and their mistakes in it.

use super::*;

const FILE: &str = "\
# Grüße
name: home
release: dist
settings:
  agent:
    max-pods: 50
    node-label: [a=b, c=d]
machines:
  - name: vm
    ssh: root@192.0.2.1
    role: server
    labels: {zone: cloud, gpu: true}
    settings:
      write-kubeconfig-mode: '0640'
  - name: pi
    ssh: pi
    role: agent
    settings:
      node-label:
      dns: false
";

fn error(from: &str, to: &str) -> String {
    assert!(FILE.contains(from), "{from}");
    format!("{:#}", ClusterFile::parse(&FILE.replacen(from, to, 1), Path::new("")).unwrap_err())
}

#[test]
fn the_file_of_a_release_opens_whole() {
    let text = include_str!("../../../../compat/releases/476077c/litek8s-cluster.yaml");
    let file = ClusterFile::parse(text, Path::new("")).unwrap();
    assert_eq!((file.name.as_str(), file.ssh_config.as_deref()), ("home", Some(Path::new("ssh/config"))));
    let [vm, second, nas, pi] = &file.machines[..] else { panic!("{:?}", file.machines) };
    assert_eq!(vm.address.as_deref(), Some("k8s.example.org"));
    assert_eq!(vm.labels["topology.kubernetes.io/zone"], "cloud");
    assert_eq!(vm.settings["tls-san"], ["a.example.org", "b.example.org"]);
    assert_eq!(second.settings["open-port"], ["6443/tcp,51820/udp"]);
    assert_eq!((nas.role, nas.settings["log"][0].as_str()), (Role::Witness, "debug"));
    assert_eq!((pi.jump.as_deref(), pi.skip_checks[0].as_str()), (Some("me@bastion"), "clock"));
    assert_eq!(pi.settings["max-pods"], ["50"]);
}

#[test]
fn a_machine_has_the_settings_of_its_role_unless_it_overrides_them() {
    let file = ClusterFile::parse(FILE, Path::new("clusters")).unwrap();
    let settings = |index: usize| serde_json::json!(file.machines[index].settings);
    assert_eq!(settings(0), serde_json::json!({"write-kubeconfig-mode": ["0640"]}));
    assert_eq!(settings(1), serde_json::json!({"dns": ["false"], "max-pods": ["50"]}));
    assert_eq!(file.machines[0].labels["gpu"], "true");
    assert_eq!(Path::new(&file.release), Path::new("clusters/dist"));
}

#[test]
fn the_file_is_the_same_however_an_editor_saved_it() {
    let directory = tempfile::tempdir().unwrap();
    let read = |bytes: &[u8]| {
        let path = directory.path().join(DEFAULT_PATH);
        std::fs::write(&path, bytes).unwrap();
        ClusterFile::read(&path).unwrap()
    };
    let (expected, crlf) = (read(FILE.as_bytes()), FILE.replace('\n', "\r\n"));
    let texts = [
        crlf.clone(),
        format!("\u{feff}{crlf}"),
        format!("---\n{FILE}---\n"),
        FILE.trim_end().to_owned(),
        FILE.replace('\n', "  \n"),
    ];
    for text in texts {
        assert_eq!(read(text.as_bytes()), expected, "{text:?}");
        let marked = format!("\u{feff}{}", text.trim_start_matches('\u{feff}'));
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(&utf16), expected, "{text:?} in UTF-16");
    }
}

#[test]
fn a_mistake_is_named_with_its_place() {
    for (from, to, words) in [
        ("labels:", "lables:", &["lables", "labels", "line 12"][..]),
        ("release:", "version:", &["version", "release"]),
        ("  agent:", "  agents:", &["agents", "agent"]),
        ("role: agent", "role: worker", &["worker", "witness"]),
        ("role: server", "role: agent", &["no machine has `role: server`"]),
        ("role: agent", "role: witness", &["second server"]),
        ("name: pi", "name: vm", &["two machines are named vm"]),
        ("name: pi", "name: My_Pi", &["machine My_Pi", "lowercase"]),
        ("ssh: pi", "ssh: root@192.0.2.1", &["vm and pi are the same machine"]),
        ("ssh: pi", "ssh: pi\n    address: 192.0.2.2", &["only a server"]),
        ("zone: cloud", "zone: my cloud", &["machine vm", "not a valid Kubernetes label"]),
        ("'0640'", "0640", &["line 14", "in quotes"]),
        ("dns: false", "--dns: false", &["without its dashes"]),
        ("dns: false", "dns: {on: false}", &["machine pi: settings: dns", "list of values"]),
        ("dns: false", "dns: false\n      dns: true", &["dns"]),
        ("dns: false", "dns: \"a\\nb\"", &["one line"]),
    ] {
        let error = error(from, to);
        assert!(words.iter().all(|word| error.contains(word)), "{to}: {error}");
    }
}

#[test]
fn a_token_is_refused_without_repeating_it() {
    let error = error("dns: false", "token: hunter2hunter2");
    assert!(error.contains("no secrets") && !error.contains("hunter2"), "{error}");
}

#[test]
fn a_destination_is_never_an_option_or_a_command() {
    for bad in ["-oProxyCommand=x", "me@-oX", "ssh://-oX", "a b", "a;b", "$(x)", "`x`", "%h", "@host", ""] {
        assert!(error("ssh: pi", &format!("ssh: '{bad}'")).contains("machine pi: ssh: expected"), "{bad}");
        assert!(
            error("ssh: pi", &format!("ssh: pi\n    jump: 'ok,{bad}'")).contains("jump: expected"),
            "{bad}"
        );
    }
}
