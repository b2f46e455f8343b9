//! The objects of the cluster file: its Secrets, and the manifests in its folder. They are applied, and never deleted.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::{StreamExt, stream};
use litek8s_daemon::message::readable;
use litek8s_daemon::outln;
use litek8s_manifests::{Applier, Effect, Object};
use tokio::time::{Instant, sleep, timeout};

use crate::api::{Api, REQUEST_TIMEOUT};
use crate::file::ClusterFile;
use crate::plan::Plan;
use crate::state::FIELD_MANAGER;

const REQUESTS_AT_ONCE: usize = 8;
/// For an object that needs another one first, such as its definition or a webhook's pod.
const PATIENCE: Duration = Duration::from_secs(30);
const MAX_NAMED_FAILURES: usize = 10;

/// Each object with the place that it comes from, in the order in which they are applied.
pub(crate) struct Objects(Vec<(Object, String)>);

impl Objects {
    pub(crate) fn read(file: &ClusterFile) -> Result<Self> {
        let mut objects = Vec::new();
        for secret in &file.secrets {
            objects.push((litek8s_manifests::object(secret.read()?)?, "`secrets`".to_owned()));
        }
        if let Some(directory) = &file.manifests {
            objects.extend(read_folder(directory).context("manifests")?);
        }
        objects.sort_by_key(|(object, _)| !object.comes_first());
        let mut places = BTreeMap::new();
        for (object, place) in &objects {
            let key = (
                &object.kind.group,
                &object.kind.kind,
                object.namespace().unwrap_or("default"),
                &object.name,
            );
            if let Some(other) = places.insert(key, place) {
                bail!("{} is in {other} and again in {place}: keep one of them", title(object));
            }
        }
        Ok(Self(objects))
    }

    /// Adds the objects that differ from the cluster's to the plan. Without an `api`, the cluster does not exist yet.
    pub(crate) async fn plan(&self, api: Option<&Api>, plan: &mut Plan) {
        let applier = api.map(|api| Applier::new(api.client(), FIELD_MANAGER));
        let effect = async |(object, _): &(Object, String)| match &applier {
            Some(applier) => in_time(applier.effect(object)).await,
            None => Ok(Effect::Create),
        };
        let effects: Vec<_> = stream::iter(&self.0).map(effect).buffered(REQUESTS_AT_ONCE).collect().await;
        let mut refusals = Vec::new();
        for (index, ((object, place), effect)) in self.0.iter().zip(effects).enumerate() {
            let verb = match effect {
                Ok(Effect::Nothing) => continue,
                Ok(Effect::Create) => "create",
                Ok(Effect::Change) => "change",
                // An earlier step may still bring what the object lacks.
                Err(error) => {
                    if !self.defines(object) {
                        refusals.push(format!(
                            "at present, the cluster refuses {}",
                            failure(object, place, &error)
                        ));
                    }
                    "apply"
                }
            };
            plan.objects.push((index, format!("{verb} {}", title(object))));
        }
        plan.warnings.extend(refusals.into_iter().take(MAX_NAMED_FAILURES));
    }

    /// Whether the definition of the object's kind is among the objects.
    fn defines(&self, object: &Object) -> bool {
        let mut specs = self.0.iter().filter(|(it, _)| it.comes_first()).map(|(it, _)| &it.content["spec"]);
        specs.any(|spec| spec["group"] == *object.kind.group && spec["names"]["kind"] == *object.kind.kind)
    }

    /// Applies the objects of the plan. One that is refused stops no other.
    pub(crate) async fn apply(&self, api: &Api, plan: &Plan) -> Result<()> {
        let applier = Applier::new(api.client(), FIELD_MANAGER);
        let mut pending = Vec::from_iter(plan.objects.iter().map(|(index, _)| &self.0[*index]));
        let mut progressed = Instant::now();
        while !pending.is_empty() {
            let mut failures = Vec::new();
            for entry @ (object, place) in std::mem::take(&mut pending) {
                match in_time(applier.apply(object)).await {
                    Ok(()) => {
                        outln!("applied {}", title(object));
                        progressed = Instant::now();
                    }
                    Err(error) => {
                        failures.push(failure(object, place, &error));
                        pending.push(entry);
                        // Otherwise an API that is silent would cost the timeout once for each object.
                        ensure!(api.is_answering().await, "the API stopped answering at {}", title(object));
                    }
                }
            }
            if !pending.is_empty() {
                failures.truncate(MAX_NAMED_FAILURES);
                ensure!(
                    progressed.elapsed() < PATIENCE,
                    "failed to apply {} of {} objects:\n{}",
                    pending.len(),
                    plan.objects.len(),
                    failures.join("\n")
                );
                sleep(Duration::from_secs(1)).await;
            }
        }
        Ok(())
    }
}

fn read_folder(directory: &Path) -> Result<Vec<(Object, String)>> {
    ensure!(directory.is_dir(), "{} is not a directory", directory.display());
    let mut objects = Vec::new();
    for path in litek8s_manifests::files(directory).with_context(|| directory.display().to_string())? {
        let place = path.display().to_string();
        let found = litek8s_manifests::read(&path).with_context(|| place.clone())?;
        objects.extend(found.into_iter().map(|object| (object, place.clone())));
    }
    Ok(objects)
}

async fn in_time<T>(request: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(REQUEST_TIMEOUT, request)
        .await
        .map_err(|_| anyhow!("no answer within {} s", REQUEST_TIMEOUT.as_secs()))?
}

fn title(object: &Object) -> String {
    let namespace = object.namespace().map(|it| format!("{it}/")).unwrap_or_default();
    format!("{} {namespace}{}", object.kind.kind, object.name)
}

fn failure(object: &Object, place: &str, error: &anyhow::Error) -> String {
    format!("{} in {place}: {}", title(object), readable(&format!("{error:#}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, namespace: shop}}";

    fn read(files: &[(&str, &str)]) -> Result<Objects> {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [("token", "hunter2\n")].iter().chain(files) {
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let text = "{name: x, machines: [{name: a, ssh: a, role: server}], manifests: apps,
            secrets: [{namespace: shop, name: login, data: {token: {fromFile: token}}}]}";
        Objects::read(&ClusterFile::parse(text, directory.path()).unwrap())
    }

    #[tokio::test]
    async fn namespaces_come_first_and_then_the_secrets() {
        let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}";
        let objects =
            read(&[("apps/a.yaml", SETTINGS), ("apps/z/z.yml", namespace), ("apps/README.md", "")]).unwrap();
        let mut plan = Plan::default();
        objects.plan(None, &mut plan).await;
        let steps = Vec::from_iter(plan.objects.iter().map(|(_, step)| step.as_str()));
        assert_eq!(
            steps,
            ["create Namespace shop", "create Secret shop/login", "create ConfigMap shop/settings"]
        );
        assert_eq!(objects.0[1].0.content["data"]["token"], "aHVudGVyMgo=");
    }

    #[test]
    fn a_mistake_is_named_with_its_file() {
        for (files, words) in [
            (&[][..], "apps is not a directory"),
            (&[("apps/a.yaml", "kind: Pod")], "a.yaml: the document at line 1: the object has no apiVersion"),
            (&[("apps/a.yaml", SETTINGS), ("apps/b.yaml", SETTINGS)], "a.yaml and again in"),
            (&[("token", "")], "the secret shop/login: token: "),
        ] {
            let error = format!("{:#}", read(files).err().unwrap());
            assert!(error.contains(words), "{error}");
        }
    }
}
