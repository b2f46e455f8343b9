//! The files by which a test injects faults into the driver and reads its records. `compat/csi/README.md` has both.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::Member;
use serde::Deserialize;
use serde_json::Value;

use super::TIMEOUT;

pub(super) const NAME: &str = "loop.csi.litek8s.dev";
pub(super) const ATTACH: &str = "ControllerPublishVolume";
pub(super) const STAGE: &str = "NodeStageVolume";
pub(super) const PUBLISH: &str = "NodePublishVolume";
pub(super) const EXPAND: &str = "NodeExpandVolume";
pub(super) const UNPUBLISH: &str = "NodeUnpublishVolume";
pub(super) const UNSTAGE: &str = "NodeUnstageVolume";
pub(super) const DETACH: &str = "ControllerUnpublishVolume";

/// A call that the driver got.
#[derive(Debug, Deserialize)]
pub(super) struct Record {
    pub(super) node: String,
    pub(super) call: String,
    /// The claim, or for a call without a volume the node.
    pub(super) subject: String,
    /// `ok`, or the kind of a fault.
    pub(super) outcome: String,
    pub(super) request: Value,
}

/// A fault of one call for one subject.
#[derive(Debug, Clone)]
pub(super) struct Fault {
    pub(super) subject: String,
    pub(super) call: &'static str,
    pub(super) kind: &'static str,
}

impl Fault {
    pub(super) fn new(subject: &str, call: &'static str, kind: &'static str) -> Self {
        Self { subject: subject.to_owned(), call, kind }
    }

    /// Each kind at each call, for a claim of its own.
    pub(super) fn matrix(prefix: &str, calls: &[&'static str], kinds: &[&'static str]) -> Vec<Self> {
        let one = |call: &'static str, kind: &'static str| {
            Self::new(&format!("{prefix}-{call}-{kind}").to_lowercase(), call, kind)
        };
        calls.iter().flat_map(|&call| kinds.iter().map(move |&kind| one(call, kind))).collect()
    }
}

pub(super) fn subjects(faults: &[Fault]) -> Vec<&str> {
    faults.iter().map(|fault| fault.subject.as_str()).collect()
}

pub(crate) struct Driver {
    storage: PathBuf,
}

impl Driver {
    pub(crate) fn install(cluster: &Cluster, controller_node: &Member) -> Result<Self> {
        // Beside the nodes' disks, so that `dev down` removes it.
        let disks = Path::new("/var/lib/litek8s-dev").join(cluster.lab.topology().name().as_str());
        let storage = disks.join("csi-storage");
        let mut script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/csi/install.sh"));
        script.arg(&storage).arg(controller_node.to_string()).env("KUBECONFIG", cluster.lab.kubeconfig());
        let output = script.output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(Self { storage })
    }

    pub(super) fn inject(&self, faults: &[Fault]) -> Result<()> {
        Ok(faults.iter().try_for_each(|fault| fs::write(self.file_of(fault), fault.kind))?)
    }

    /// Announces that a claim will be taken from a node that still runs.
    pub(crate) fn expect_forced_detach(&self, claim: &str) -> Result<()> {
        Ok(fs::write(self.storage.join(format!("{claim}.fenced")), "")?)
    }

    fn file_of(&self, fault: &Fault) -> PathBuf {
        self.storage.join(format!("faults/{}.{}", fault.subject, fault.call))
    }

    pub(super) fn inject_seeded(&self, seed: u64) -> Result<()> {
        Ok(fs::write(self.storage.join("faults/seed"), seed.to_string())?)
    }

    /// Waits until each fault has happened.
    pub(super) fn await_faults(&self, faults: &[Fault]) -> Result<()> {
        faults.iter().try_for_each(|fault| self.await_call(&fault.subject, fault.call, fault.kind).map(drop))
    }

    pub(super) fn end_fault(&self, fault: &Fault) -> Result<()> {
        Ok(fs::remove_file(self.file_of(fault))?)
    }

    pub(super) fn end_faults(&self) -> Result<()> {
        for entry in fs::read_dir(self.storage.join("faults"))? {
            let path = entry?.path();
            // A crash removes its own file.
            ensure!(fs::remove_file(&path).is_ok() || !path.exists(), "failed to remove {}", path.display());
        }
        Ok(())
    }

    pub(super) fn records(&self) -> Result<Vec<Record>> {
        let text = fs::read_to_string(self.storage.join("calls"))?;
        let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete.map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    pub(super) fn calls(&self, subject: &str, call: &str) -> Result<Vec<Record>> {
        Ok(self.records()?.into_iter().filter(|it| it.subject == subject && it.call == call).collect())
    }

    /// Waits for a call with this outcome, and returns the request of the latest.
    pub(super) fn await_call(&self, subject: &str, call: &str, outcome: &str) -> Result<Value> {
        self.wait(&format!("{call} of {subject} to end with {outcome}"), || {
            let found = self.calls(subject, call)?.into_iter().rfind(|it| it.outcome == outcome);
            Ok(found.context("there is no such call")?.request)
        })
    }

    /// Waits for a condition, and fails at once after a violation of CSI's rules.
    pub(super) fn wait<T>(&self, what: &str, mut condition: impl FnMut() -> Result<T>) -> Result<T> {
        within(TIMEOUT, what, || {
            let result = condition();
            match self.check() {
                Ok(()) => result.map(Ok),
                Err(violations) => Ok(Err(violations)),
            }
        })?
    }

    pub(super) fn check(&self) -> Result<()> {
        let violations = fs::read_to_string(self.storage.join("violations"))?;
        ensure!(violations.is_empty(), "the driver has recorded violations:\n{violations}");
        Ok(())
    }

    /// The image or directory of each volume.
    pub(super) fn volumes(&self) -> Result<Vec<PathBuf>> {
        fs::read_dir(self.storage.join("volumes"))?.map(|entry| Ok(entry?.path().join("data"))).collect()
    }
}
