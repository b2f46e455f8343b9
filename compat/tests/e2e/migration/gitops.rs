//! `migrate check` on repositories of Flux and Argo CD, with the real kubectl and Helm. Charts come from loopback.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};

use anyhow::{Context, Result, ensure};
use litek8s_compat::{litek8s, tool};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::finds;

const FLUX: &str = include_str!("flux.txt");

/// A repository in `lab`, and the files of a web server in `served`.
struct Lab {
    directory: TempDir,
    requests: Receiver<String>,
}

impl Lab {
    fn new(files: &str) -> Result<Self> {
        let (directory, listener) = (tempfile::tempdir()?, TcpListener::bind("127.0.0.1:0")?);
        let (lab, served) = (directory.path().join("lab"), directory.path().join("served"));
        let files = files.replace("HOST", &listener.local_addr()?.to_string());
        unpack(&files.replace("ROOT", &lab.to_string_lossy()), &lab)?;
        unpack(include_str!("chart.txt"), &served)?;
        fs::write(served.join("remote.yaml"), "{apiVersion: v1, kind: ConfigMap, metadata: {name: remote}}")?;
        for arguments in ["package chart", "repo index ."] {
            let output =
                Command::new(tool("bin/helm")?).args(arguments.split(' ')).current_dir(&served).output()?;
            ensure!(output.status.success(), "{output:?}");
        }
        let (sender, requests) = channel();
        std::thread::spawn(move || {
            let mut paths =
                listener.incoming().take(100).filter_map(|stream| respond(stream.ok()?, &served).ok());
            paths.try_for_each(|path| sender.send(path))
        });
        Ok(Self { directory, requests })
    }

    fn command(&self) -> Result<Command> {
        let mut command = Command::new(litek8s()?);
        command.current_dir(self.directory.path()).args(["migrate", "check", "-f", "lab"]);
        command.env("PATH", format!("{}:/usr/bin:/bin", tool("bin")?.display()));
        Ok(command)
    }

    /// Also ensures that no file has changed, and that the report has no secret. Returns what works.
    fn finds(&self, expected: &[(&str, &str, &str)]) -> Result<Value> {
        let list = || Command::new("find").arg(self.directory.path()).args(["-printf", "%p %C@\n"]).output();
        let (before, report) = (list()?, finds(self.command()?, expected)?);
        ensure!(before.status.success() && before == list()?, "the repository has changed");
        ensure!(!report.to_string().contains("hunter2"), "{report:#}");
        Ok(report["applications"].clone())
    }
}

/// Each file begins with a line `-- PATH`.
fn unpack(files: &str, folder: &Path) -> Result<()> {
    fs::create_dir(folder)?;
    for (name, text) in format!("\n{files}").split("\n-- ").filter_map(|file| file.split_once('\n')) {
        let file = folder.join(name);
        fs::create_dir_all(file.parent().context("no folder")?)?;
        fs::write(&file, format!("{text}\n"))?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o700))?;
    }
    Ok(())
}

fn respond(mut stream: TcpStream, folder: &Path) -> Result<String> {
    let head: Vec<String> =
        BufReader::new(&stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    let name =
        head.first().and_then(|line| line.split(' ').nth(1)?.rsplit('/').next()).context("no request")?;
    let body = fs::read(folder.join(name))?;
    write!(stream, "HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n", body.len())?;
    stream.write_all(&body)?;
    Ok(name.to_owned())
}

#[test]
fn flux_is_followed_through_patches_variables_and_charts() -> Result<()> {
    let lab = Lab::new(FLUX)?;
    let works = lab.finds(&[
        ("blocked", "Pod home/mirror", "nodes have no containerd"),
        ("edit", "Service home/wrong in lab/apps/home", "80000"),
        ("edit", "HelmRelease home/storage", "csi.kubeletRootDir"),
        ("unchecked", "HelmRelease home/storage", "not rendered"),
        ("unchecked", "Service home/secret", "secret or missing"),
        ("unchecked", "settings.sops.yaml", "encrypted with SOPS"),
        ("unchecked", "switched-off.yaml", "no kustomization"),
        ("unchecked", "HelmRepository", "CustomResourceDefinition"),
    ])?;
    ensure!(works["home"] == json!({"ConfigMap": 1, "Namespace": 1, "Service": 1}), "{works}");
    ensure!(works["patched"] == json!({"Pod": 1}) && works["own"] == json!({"Service": 1}), "{works}");
    ensure!(lab.requests.try_iter().filter(|name| name == "app-1.2.3.tgz").count() == 1);
    Ok(())
}

#[test]
fn an_application_passes_only_if_it_was_rendered() -> Result<()> {
    let lab = Lab::new(FLUX)?;
    let (mut offline, mut without_programs) = (lab.command()?, lab.command()?);
    offline.args(["--application=patched", "--offline"]);
    finds(offline, &[("unchecked", "HelmRelease", "--offline")])?;
    without_programs.arg("--application=patched").env("PATH", lab.directory.path());
    finds(without_programs, &[("unchecked", "HelmRelease", "helm is not in PATH")])?;
    ensure!(lab.requests.try_recv().is_err(), "something was downloaded");
    let output = lab.command()?.arg("--application=patched").output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

#[test]
fn argo_cd_is_followed_through_generators_and_sources() -> Result<()> {
    let works = Lab::new(include_str!("argo.txt"))?.finds(&[
        ("edit", "Pod storage", "csi.kubeletRootDir"),
        ("edit", "Pod storage", "k3s/by-file"),
        ("unchecked", "ApplicationSet labelled", "labels or annotations of a cluster"),
        ("edit", "Pod own/in-cluster", "k3s/in-cluster"),
        ("edit", "Pod apps/umbrella", "k3s/by-parent"),
        ("edit", "Pod apps/my-app", "k3s/inline"),
    ])?;
    ensure!(
        works["inflated"] == json!({"ConfigMap": 1}) && works["plain"] == json!({"ServiceAccount": 1}),
        "{works}"
    );
    Ok(())
}

#[test]
fn a_root_chart_gets_the_values_that_the_user_names() -> Result<()> {
    let lab = Lab::new(include_str!("root-chart.txt"))?;
    let unread = ("unchecked", "home.yaml", "no apiVersion");
    lab.finds(&[("unchecked", "root/Chart.yaml", "pass --values CHART=FILE"), unread])?;
    let mut command = lab.command()?;
    command.arg("--values=lab/root=lab/home.yaml");
    finds(command, &[("edit", "Pod apps/child", "k3s/by-flag")])?;
    for (flag, words) in [
        ("lab=lab/home.yaml", "lab is not a directory with a Chart.yaml"),
        ("lab/root=missing.yaml", "failed to read missing.yaml"),
        ("served/chart=lab/home.yaml", "is not among the files to check"),
    ] {
        let output = lab.command()?.args(["--values", flag]).output()?;
        ensure!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(words),
            "{output:?}"
        );
    }
    Ok(())
}

#[test]
fn a_helmfile_is_followed_unless_it_is_a_template() -> Result<()> {
    let expected = [
        ("edit", "Pod apps/by-file", "k3s/by-file"),
        ("edit", "Pod apps/by-set", "k3s/by-set"),
        ("unchecked", "Pod apps/patched", "values were not read"),
        ("unchecked", "the release patched", "rendered without secrets"),
        ("unchecked", "helmfile.yaml.gotmpl", "helmfile template | litek8s migrate check -f -"),
    ];
    Lab::new(include_str!("helmfile.txt"))?.finds(&expected).map(drop)
}

#[test]
fn a_repository_runs_no_program_and_reads_no_other_file() -> Result<()> {
    let works = Lab::new(include_str!("bad-input.txt"))?.finds(&[
        ("unchecked", "generator.yaml", "the check does not run plugins"),
        ("unchecked", "outside.yaml", "is outside"),
        ("unchecked", ". in lab/plugins", "includes itself"),
        ("unchecked", "secret.yaml", "encrypted with age"),
        ("unchecked", "Secret generated", "encrypted"),
        ("unchecked", "missing.yaml", "failed to find"),
        ("unchecked", "broken/kustomization.yaml", "kubectl: "),
        ("unchecked", "Service unpatched", "patches or values were not read"),
        ("unchecked", "Application odd", "it uses a plugin"),
        ("unchecked", "Application odd", "not in this repository"),
        ("unchecked", "Application odd", "is not an http, https or oci URL"),
        ("unchecked", "Application odd", "invalid release name"),
    ])?;
    ensure!(works == json!({"broken": {}, "odd": {}, "plugins": {"ServiceAccount": 1}}), "{works}");
    Ok(())
}
