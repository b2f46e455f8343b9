//! Reads manifests, and takes each object past the checks in turn.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use litek8s_manifests::Object;

use crate::report::{Finding, Judgement, Report, Verdict};
use crate::server::{Response, STORED, Server};
use crate::templates::Templates;
use crate::{k3s, labels, node};

/// An object, and its file.
pub(crate) type Item = (Object, Option<PathBuf>);

/// A folder may have other YAML too, such as the values of charts. A single file has to be a manifest.
pub(crate) fn of_files(path: &Path, report: &mut Report) -> anyhow::Result<Vec<Item>> {
    let is_stdin = path == Path::new("-");
    ensure!(!(is_stdin && std::io::stdin().is_terminal()), "-f - reads manifests from a pipe");
    let path = if is_stdin { Path::new("/dev/stdin") } else { path };
    let (name, mut items) = (path.display().to_string(), Vec::new());
    if path.is_dir() {
        let files = litek8s_manifests::files(path).context(name.clone())?;
        let templates = Templates::find(&files, report);
        for file in files.into_iter().filter(|file| !templates.is_input(file)) {
            match litek8s_manifests::read(&file) {
                Ok(objects) => items.extend(objects.into_iter().map(|object| (object, Some(file.clone())))),
                Err(_) if templates.is_in_chart(&file) => {}
                Err(error) => report.add(Finding::new(
                    Verdict::Unchecked,
                    file.display().to_string(),
                    format!("{error:#}"),
                )),
            }
        }
    } else {
        items.extend(
            litek8s_manifests::read(path).context(name.clone())?.into_iter().map(|object| (object, None)),
        );
    }
    ensure!(
        !items.is_empty(),
        "{name} has no object that can be read; render it first, with `helm template` or `kubectl kustomize`"
    );
    report.sources.push(name);
    Ok(items)
}

pub(crate) async fn check(
    mut items: Vec<Item>,
    server: &mut Server,
    report: &mut Report,
) -> anyhow::Result<()> {
    items.sort_by_key(|(object, _)| {
        STORED.iter().position(|kind| *kind == object.kind.kind).unwrap_or(STORED.len())
    });
    for (object, file) in items {
        if k3s::is_packaged(&object) {
            report.not_needed += 1;
            continue;
        }
        let namespace = object.namespace().map(|name| format!("{name}/")).unwrap_or_default();
        let file = file.map(|file| format!(" in {}", file.display())).unwrap_or_default();
        let subject = format!("{} {namespace}{}{file}", object.kind.kind, object.name);
        let judgements =
            judge(&object, server).await.with_context(|| format!("failed to check {subject}"))?;
        if judgements.is_empty() {
            *report.works.entry(object.kind.kind).or_default() += 1;
        }
        for (verdict, advice) in judgements {
            report.add(Finding::new(verdict, &subject, advice));
        }
    }
    Ok(())
}

async fn judge(object: &Object, server: &mut Server) -> anyhow::Result<Vec<Judgement>> {
    if object.kind.group.is_empty() && object.kind.kind == "Node" {
        return Ok(labels::of_node(&object.content));
    }
    if let Some(judgement) = k3s::replacement(object) {
        return Ok(vec![judgement]);
    }
    if object.content.get("sops").is_some() {
        return Ok(vec![(Verdict::Unchecked, "it is encrypted with SOPS".to_owned())]);
    }
    let response = server.judge(object).await?;
    let mut judgements = match response {
        Response::Accepted(stored) => node::judge(&stored),
        Response::Refused(why) => vec![(Verdict::Edit, format!("the server refuses it: {why}"))],
        Response::UnknownKind => {
            let versions = server.versions(&object.kind.group).await?;
            vec![unknown_kind(object, &versions)]
        }
    };
    judgements.extend(k3s::dependencies(object));
    Ok(judgements)
}

/// `versions` are those in which the object's group is served.
fn unknown_kind(object: &Object, versions: &[String]) -> Judgement {
    let version = object.kind.api_version();
    if !versions.is_empty() && !versions.contains(&version) {
        (Verdict::Edit, format!("{version} is not served, only {}", versions.join(" and ")))
    } else if object.kind.group.contains('.') {
        (Verdict::Unchecked, "its CustomResourceDefinition is not among the objects".to_owned())
    } else {
        (Verdict::Edit, format!("Kubernetes has no such kind in {version}"))
    }
}
