//! `migrate check` on small repositories that expand to gigabytes.

use std::fs;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use litek8s_compat::{litek8s, tool};
use serde_json::{Value, json};

/// A template that takes 1.2 GB, and keeps it until Helm is ended.
const HOARDING: &str =
    r#"{{ $text := repeat 1200000000 "x" }}{{ range 1000000000000 }}{{ end }}{{ len $text }}"#;

/// Checks these files with 2 GiB of memory, and ensures that it fails briefly and with these words.
fn refuses(files: &[(&str, String)], words: &str) -> Result<()> {
    let folder = tempfile::tempdir()?;
    for (name, text) in files {
        let file = folder.path().join(name);
        fs::create_dir_all(file.parent().context("no folder")?)?;
        fs::write(file, text)?;
    }
    let mut command = Command::new("prlimit");
    command.args(["--data=2147483648", "--core=0"]).arg(litek8s()?).args([
        "migrate",
        "check",
        "--offline",
        "-f",
    ]);
    command.arg(folder.path()).env("PATH", format!("{}:/usr/bin:/bin", tool("bin")?.display()));
    let Output { status, stdout, stderr } = command.output()?;
    let said = String::from_utf8([stdout, stderr].concat())?;
    ensure!(status.code() == Some(1) && said.contains(words) && said.len() < 3000, "{status}: {said:.3000}");
    Ok(())
}

fn set(name: &str, generator: &Value, text: &str) -> String {
    let template = json!({"metadata": {"name": format!("{name}-{{{{a}}}}"), "annotations": {"text": text}}});
    let spec = json!({"generators": [generator], "template": template});
    json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "ApplicationSet", "metadata": {"name": name}, "spec": spec})
        .to_string()
}

fn list(count: usize, text: &str) -> Value {
    json!({"list": {"elements": Vec::from_iter((0..count).map(|number| json!({"a": number, "b": text})))}})
}

#[test]
fn generators_and_templates_stop_at_their_limit() -> Result<()> {
    let long = "x".repeat(1_000_000);
    let matrix = json!({"matrix": {"generators": [list(1, &long), list(4900, "")]}});
    for set in [
        set("template", &list(4900, ""), &long),
        set("matrix", &matrix, ""),
        set("parameter", &list(1, &long), &"{{b}}".repeat(5000)),
    ] {
        refuses(&[("set.json", set)], "its Applications need more than 64 MiB")?;
    }
    Ok(())
}

#[test]
fn many_sets_within_their_limits_stop_at_that_of_the_check() -> Result<()> {
    let sets = (0..50).map(|number| set(&format!("set-{number}"), &list(1000, ""), &"x".repeat(50_000)));
    refuses(&[("sets.json", sets.collect())], "more than 256 MiB of memory: check a subdirectory")
}

#[test]
fn includes_and_charts_stop_at_their_limits() -> Result<()> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"a": "x".repeat(1_000_000)}});
    let including = |entry: &str| json!({"resources": vec![entry; 100]}).to_string();
    let files = [
        ("kustomization.yaml", including("base")),
        ("base/kustomization.yaml", including("map.json")),
        ("base/map.json", map.to_string()),
    ];
    refuses(&files, "with all that it includes, it is larger than 128 MiB")?;
    let chart = [
        ("Chart.yaml", "{apiVersion: v2, name: a, version: 1.0.0}".to_owned()),
        ("templates/a.yaml", HOARDING.to_owned()),
    ];
    refuses(&chart, "helm needs more than 1024 MiB")
}

#[test]
fn a_finding_quotes_little_of_a_long_name() -> Result<()> {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "X".repeat(900_000)}});
    refuses(&[("map.json", map.to_string())], "the server refuses it")
}
