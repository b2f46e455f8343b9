//! The plan for the objects of a namespace, and carrying it out.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use litek8s_daemon::{errln, outln};
use serde_json::{Value, json};

use super::claims::{self, Data};
use super::object::{Change, Saved};
use super::writer::Writer;

/// One object of the backup.
pub(super) struct Step {
    pub(super) saved: Saved,
    change: Change,
    /// The present version of an object that is going to be replaced.
    pub(super) replaced: Option<Value>,
    /// The replicas of a workload that has to stop while the volumes are restored.
    replicas: Option<u64>,
    /// Only for a PersistentVolumeClaim.
    pub(super) data: Option<Data>,
}

impl Step {
    pub(super) async fn new(writer: &Writer<'_>, saved: Saved) -> Result<Self> {
        let present = writer.present(&saved).await?;
        ensure!(
            present.as_ref().is_none_or(|it| it["metadata"]["deletionTimestamp"].is_null()),
            "the {saved} is still being deleted: run this again when it is gone"
        );
        let change = saved.change(present.as_ref());
        let is_workload = saved.is("Deployment") || saved.is("StatefulSet");
        let replaced = present.filter(|_| change == Change::Replace);
        let replicas =
            replaced.as_ref().filter(|_| is_workload).and_then(|it| it["spec"]["replicas"].as_u64());
        Ok(Self { saved, change, replaced, replicas, data: None })
    }

    pub(super) fn exists(&self) -> bool {
        self.change != Change::Create
    }

    async fn write(&self, writer: &Writer<'_>) -> Result<Value> {
        let mut desired = self.saved.desired();
        if let Some(Data::Volume(volume)) = &self.data {
            claims::reserve(writer.client, volume).await?;
            desired["spec"]["volumeName"] = json!(volume.metadata.name);
        }
        writer.write(&self.saved, &desired).await
    }
}

pub(super) fn print(steps: &[Step]) {
    for (change, verb) in [(Change::Create, "Create"), (Change::Replace, "Replace")] {
        let mut by_kind = BTreeMap::<_, Vec<_>>::new();
        for Step { saved, .. } in steps.iter().filter(|step| step.change == change) {
            by_kind.entry(&saved.resource.kind).or_default().push(saved.name());
        }
        for (kind, names) in by_kind {
            outln!("  - {verb} {kind}: {}", names.join(", "));
        }
    }
    match steps.iter().filter(|step| step.change == Change::None).count() {
        0 => {}
        unchanged => outln!("  - Leave {unchanged} of {} objects as they are", steps.len()),
    }
    for line in steps.iter().filter_map(|step| step.data.as_ref()?.describe(step.saved.name())) {
        outln!("  - {line}");
    }
}

/// Runs `restore` while the workloads that are going to be replaced have no pods. Otherwise the present version of an
/// application would start on the restored data, and might migrate it. Writing the objects starts them again.
pub(super) async fn with_workloads_stopped(
    writer: &Writer<'_>,
    steps: &[Step],
    restore: impl Future<Output = Result<()>>,
) -> Result<()> {
    let stopped =
        steps.iter().filter_map(|step| Some((&step.saved, step.replicas.filter(|count| *count > 0)?)));
    let stopped = Vec::from_iter(stopped);
    let result = async {
        for (saved, _) in &stopped {
            writer.scale(saved, 0).await.with_context(|| format!("failed to stop the {saved}"))?;
            outln!("stopped the {saved}");
        }
        restore.await
    }
    .await;
    if result.is_err() {
        for (saved, replicas) in stopped {
            if let Err(error) = writer.scale(saved, replicas).await {
                errln!("warning: failed to scale the {saved} back to {replicas}: {error:#}");
            }
        }
    }
    result
}

/// Writes all objects. An object that fails does not hold up the others. Returns what is missing.
pub(super) async fn apply(writer: &Writer<'_>, steps: &[Step]) -> Vec<String> {
    let (mut written, mut missing) = (Vec::new(), Vec::new());
    for step @ Step { saved, .. } in steps {
        match step.write(writer).await {
            Ok(present) => written.push((saved, present)),
            Err(error) => missing.push(format!("{saved}: {error:#}")),
        }
    }
    let uids: BTreeMap<&str, &Value> = written
        .iter()
        .filter_map(|(saved, present)| {
            Some((saved.json["metadata"]["uid"].as_str()?, &present["metadata"]["uid"]))
        })
        .collect();
    for (saved, present) in &written {
        if let Err(error) = writer.restore_owners(saved, present, &uids).await {
            missing.push(format!("the owners of the {saved}: {error:#}"));
        }
    }
    missing
}
