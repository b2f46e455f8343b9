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
    assert_eq!(Path::new(&file.release.unwrap()), Path::new("clusters/dist"));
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
        ("ssh: pi", "ssh: pi\n    taints: [gpu]", &["machine pi", "KEY[=VALUE]:EFFECT"]),
        (
            "ssh: pi",
            "ssh: pi\n    taints: ['a b:NoSchedule']",
            &["machine pi", "valid as a Kubernetes label"],
        ),
        ("ssh: pi", "ssh: pi\n    taints: [a=1:NoSchedule, a:NoSchedule]", &["same key and effect"]),
        ("write-kubeconfig-mode: '0640'", "node-label: zone=home", &["the label zone has two values"]),
        ("write-kubeconfig-mode: '0640'", "no-node: true", &["only a node has labels"]),
        ("write-kubeconfig-mode: '0640'", "no-node: yes please", &["expected true or false"]),
        ("dns: false", "no-node: false", &["only a server"]),
        ("release: dist", "releaseKey: key.pub", &["`releaseKey` has no effect"]),
        (
            "release: dist",
            "registries: {mirrors: {a: {endpoints: [b]}}}",
            &["registries: mirrors: a", "`endpoints`"],
        ),
        ("release: dist", "registries: {mirrors: {a: {endpoint: b}}}", &["a list of URLs"]),
        ("dns: false", "private-registry: /a\nregistries: {configs: {}}", &["no effect on pi"]),
        ("dns: false", "dns: \"a\\nb\"", &["one line"]),
    ] {
        let error = error(from, to);
        assert!(words.iter().all(|word| error.contains(word)), "{to}: {error}");
    }
}

#[test]
fn a_secret_is_refused_without_repeating_it() {
    for (text, words) in [
        ("token: hunter2", "no secrets"),
        (
            "dns: false\nregistries: {configs: {a: {auth: {password: hunter2}}}}",
            "configs: a: auth: password: the file",
        ),
        ("dns: false\nregistries: {configs: {a: {auth: {'password:hunter2': }}}}", "unknown key"),
        ("dns: false\nregistries: {configs: {a: {auth: hunter2}}}", "expected keys"),
        ("dns: false\nregistries: {mirrors: {a: {endpoint: ['https://me:hunter2@b']}}}", "no secrets"),
        ("dns: false\nsecrets: [{name: a, data: {key: hunter2}}]", "the secret default/a: key: the file"),
        ("dns: false\nsecrets: [{name: a, data: {key: {fromEnv: hunter2!}}}]", "fromEnv: VARIABLE"),
        ("dns: false\nsecrets: [{name: a, data: hunter2}]", "expected keys"),
    ] {
        let error = error("dns: false", text);
        assert!(error.contains(words) && !error.contains("hunter2"), "{text}: {error}");
    }
}

#[test]
fn labels_and_taints_come_from_their_keys_and_from_settings() {
    let keys = "labels:\n      node-role.kubernetes.io/edge:\n    taints: [a=b:NoExecute]\n    settings:\n      \
                node-taint: c:NoSchedule\n      node-label: d=e,f=";
    let text = FILE.replace("settings:\n      node-label:", keys);
    let pi = ClusterFile::parse(&text, Path::new("")).unwrap().machines.remove(1);
    let labels = serde_json::json!({"node-role.kubernetes.io/edge": "", "d": "e", "f": ""});
    assert_eq!(serde_json::json!(pi.labels), labels);
    assert_eq!(Vec::from_iter(pi.taints.iter().map(Taint::to_string)), ["a=b:NoExecute", "c:NoSchedule"]);
    assert_eq!(pi.settings[NODE_TAINT], ["c:NoSchedule", "a=b:NoExecute"]);
}

#[test]
fn a_path_may_begin_with_the_home_directory() {
    let keys = "release: ~/dist\nsshConfig: ~/.ssh/lab\nmanifests: ~apps";
    let file = ClusterFile::parse(&FILE.replace("release: dist", keys), Path::new("lab")).unwrap();
    let home = litek8s_daemon::platform::home_directory().unwrap();
    assert_eq!(Path::new(&file.release.unwrap()), home.join("dist"));
    assert_eq!([file.ssh_config, file.manifests], [Some(home.join(".ssh/lab")), Some("lab/~apps".into())]);
}

#[test]
fn the_nodes_get_the_registries_with_their_credentials_and_certificates() {
    let directory = tempfile::tempdir().unwrap();
    let keys = "registries: {mirrors: {docker.io: {endpoint: ['https://a'], rewrite: {'^b': c}}}, configs: {a: {
        auth: {username: me, password: {fromFile: password}}, tls: {ca_file: ca.crt, insecure_skip_verify: false}}}}";
    let registries =
        ClusterFile::parse(&FILE.replace("release: dist", keys), directory.path()).unwrap().registries;
    let read = || registries.as_ref().unwrap().read();
    assert!(
        format!("{:#}", read().err().unwrap()).starts_with("registries: configs: a: auth: password: failed")
    );
    std::fs::write(directory.path().join("password"), "\"it's\" \r\n").unwrap();
    std::fs::write(directory.path().join("ca.crt"), "first").unwrap();
    let files = read().unwrap();
    let written: Value = yaml::parse(&files.configuration).unwrap().unwrap();
    assert_eq!(
        written["configs"]["a"]["auth"],
        serde_json::json!({"username": "me", "password": "\"it's\" "})
    );
    let (name, content) = files.certificates.first_key_value().unwrap();
    assert_eq!(written["configs"]["a"]["tls"]["ca_file"], format!("/etc/litek8s/registries/{name}"));
    assert_eq!(content, b"first");
    std::fs::write(directory.path().join("ca.crt"), "second").unwrap();
    assert_ne!(read().unwrap().sum(), files.sum());
}

#[test]
fn a_message_stays_short_however_long_a_value_is() {
    let (file, long) = (tempfile::NamedTempFile::new().unwrap(), "ä".repeat(400_000));
    for (from, to, words) in [
        ("name: pi", format!("name: {long}"), "at most 63"),
        ("role: agent", format!("role: {long}"), "witness"),
        ("zone: cloud", format!("zone: {long}"), "not a valid Kubernetes label"),
        ("# Grüße", format!("# {long}{long}"), "larger than 1 MiB"),
    ] {
        std::fs::write(&file, FILE.replace(from, &to)).unwrap();
        let error = format!("{:#}", ClusterFile::read(file.path()).unwrap_err());
        assert!(error.len() < 1000 && error.contains(words), "{from}: {error:.2000}");
    }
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
