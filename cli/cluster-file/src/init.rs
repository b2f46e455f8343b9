//! `litek8s cluster init`: writes a commented cluster file.

use std::fmt::Write as _;
use std::io::{ErrorKind, Write as _};
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, Result, bail};
use litek8s_daemon::outln;
use serde_json::json;

use crate::file::{self, ClusterFile};

/// Where this release is published. The release workflow sets it.
const PUBLISHED: Option<&str> = option_env!("RELEASE_URL");
const EXAMPLES: [&str; 2] = ["server=root@192.0.2.10", "agent-1=root@192.0.2.11"];

pub(crate) fn run(path: &Path, destinations: &[String]) -> Result<()> {
    let text = text(destinations)?;
    let created = std::fs::File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes()));
    if created.as_ref().is_err_and(|error| error.kind() == ErrorKind::AlreadyExists) {
        bail!("{} exists already: edit it, or name another file with --file", path.display());
    }
    created.with_context(|| format!("failed to write {}", path.display()))?;
    let flag = match path == Path::new(file::DEFAULT_PATH) {
        true => String::new(),
        false => format!(" --file {}", path.display()),
    };
    let next = if destinations.is_empty() { "Fill in your machines" } else { "Look it over" };
    outln!("Wrote {}. {next}, and then run `litek8s cluster apply{flag}`.", path.display());
    Ok(())
}

fn text(destinations: &[String]) -> Result<String> {
    let release = match PUBLISHED.filter(|url| !url.is_empty()) {
        Some(url) => format!("release: {}", json!(url)),
        None => "# release: dist".to_owned(),
    };
    let mut text = format!(
        "\
# The machines of a litek8s cluster. `litek8s cluster apply` makes them match this file.
# The file holds no secrets, so you can keep it in Git.

# The name of the cluster's kubectl context.
name: litek8s

# Without a release, the machines get the litek8s program that you run. For machines that it does not fit, name a release's
# URL or the directory that `make dist` writes. To upgrade, use a newer program or release, and apply the file again.
{release}

# Settings for all machines of a role. The keys are the flags of `litek8s apiserver`, `agent` and `witness`.
# settings:
#   server:
#     open-port: 6443/tcp,6444/tcp,51820/udp   # if the host's firewall blocks these
#   agent:
#     max-pods: 50

# Mirrors and logins of image registries, as in registries.yaml. A secret comes from a variable or a file.
# registries:
#   configs:
#     registry.example.org:
#       auth: {{username: robot, password: {{fromEnv: REGISTRY_PASSWORD}}}}

# Secrets and a directory of manifests, such as your VIP pool, to apply at the end.
# secrets:
#   - name: database
#     data: {{password: {{fromFile: ~/secrets/database}}}}
# manifests: manifests

# Each machine needs systemd, and an SSH login as root or as a user who may use sudo.
# Its role is server, agent or witness. With three servers, or two and a witness, any one of them may fail.
machines:
"
    );
    let given: Vec<&str> = match destinations.is_empty() {
        true => EXAMPLES.into(),
        false => destinations.iter().map(String::as_str).collect(),
    };
    for (index, entry) in given.into_iter().enumerate() {
        let (name, destination) = match entry.split_once('=') {
            Some((name, destination)) => (name.to_owned(), destination),
            None => (name_for(entry, index), entry),
        };
        file::check_destination(destination).with_context(|| entry.to_owned())?;
        let role = if index == 0 { "server" } else { "agent" };
        let _ =
            writeln!(text, "  - name: {}\n    ssh: {}\n    role: {role}", scalar(&name), scalar(destination));
        if index == 0 {
            text += concat!(
                "    # address: k8s.example.org   # where the other machines reach it, if not at its SSH address\n",
                "    # jump: me@bastion           # a jump host for ssh\n",
                "    # labels:\n",
                "    #   topology.kubernetes.io/zone: cloud\n",
                "    # taints: [dedicated=ingress:NoSchedule]\n",
                "    # settings:\n",
                "    #   node-ip: 192.0.2.10\n",
            );
        }
    }
    ClusterFile::parse(&text, Path::new(""))?;
    Ok(text)
}

/// The first label of the destination's host name, or a numbered name if it has only an address.
fn name_for(destination: &str, index: usize) -> String {
    let host = destination.trim_start_matches("ssh://").rsplit('@').next().unwrap_or_default();
    let without_port = host.split(':').next().unwrap_or_default();
    let label = without_port.split('.').next().unwrap_or_default().to_lowercase();
    let is_address = [host, without_port].iter().any(|it| it.parse::<IpAddr>().is_ok());
    match index {
        _ if !is_address && file::is_node_name(&label) => label,
        0 => "server".to_owned(),
        _ => format!("agent-{index}"),
    }
}

/// Quotes a text unless YAML certainly reads it as it is.
fn scalar(text: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "._-@".contains(character);
    match text.starts_with(char::is_alphabetic) && text.chars().all(is_plain) && text != "null" {
        true => text.to_owned(),
        false => json!(text).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::Role;

    fn machines(destinations: &str) -> Vec<(String, String, Role)> {
        let destinations: Vec<String> = destinations.split_whitespace().map(str::to_owned).collect();
        let file = ClusterFile::parse(&text(&destinations).unwrap(), Path::new("")).unwrap();
        file.machines.into_iter().map(|it| (it.name, it.ssh, it.role)).collect()
    }

    #[test]
    fn the_first_destination_is_the_server_and_all_get_names() {
        let expected = [
            ("server", "root@192.0.2.1", Role::Server),
            ("pi", "me@Pi.local", Role::Agent),
            ("agent-2", "ssh://me@[2001:db8::1]:2222", Role::Agent),
            ("attic", "10.0.0.4", Role::Agent),
        ];
        assert_eq!(
            machines("root@192.0.2.1 me@Pi.local ssh://me@[2001:db8::1]:2222 attic=10.0.0.4"),
            expected.map(|(name, ssh, role)| (name.to_owned(), ssh.to_owned(), role))
        );
    }

    #[test]
    fn the_commented_examples_are_valid() {
        let uncomment = |line: &str| match line.split_once("# ") {
            Some((indent, rest)) if !rest.starts_with(char::is_uppercase) => format!("{indent}{rest}\n"),
            _ => format!("{line}\n"),
        };
        let text: String = text(&[]).unwrap().lines().map(uncomment).collect();
        let file = ClusterFile::parse(&text, Path::new("")).unwrap();
        assert_eq!(
            file.machines[0].settings.keys().collect::<Vec<_>>(),
            ["node-ip", "node-taint", "open-port"]
        );
        assert_eq!(file.machines[1].setting("max-pods"), Some("50"));
    }

    #[test]
    fn an_existing_file_is_kept() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "mine").unwrap();
        assert!(run(file.path(), &[]).unwrap_err().to_string().contains("exists already"));
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "mine");
    }
}
