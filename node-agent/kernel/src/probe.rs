//! Finds out which features this kernel lacks, by trying each one in a temporary network namespace. The agent, the
//! installer and dev clusters all use this probe and its one list of features.
//!
//! The node's own network is never touched, but the kernel loads the modules that the trials need, and they stay loaded.

mod features;
mod trial;

use std::io;

use nix::sched::{CloneFlags, unshare};
use tokio::sync::oneshot;

use crate::KernelError;
use features::{FEATURES, Feature, Function};
use trial::Trials;

/// The optional parts of a node that are switched on. They decide which features the node cannot do without.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeDuties {
    /// It runs pods.
    pub pods: bool,
    /// It runs the Service proxy.
    pub services: bool,
    /// It is part of the mesh.
    pub mesh: bool,
}

/// A feature that a node could use, and that the kernel lacks or does not let this process use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KernelGap {
    /// Whether ordinary pods would fail on this node. Otherwise only a function that may never be used is affected.
    pub is_essential: bool,
    /// Names the feature, its modules, and what needs it.
    pub problem: String,
    /// What the machine's administrator can do.
    pub fix: String,
}

impl KernelGap {
    /// A gap with these fields.
    pub fn new(is_essential: bool, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { is_essential, problem: problem.into(), fix: fix.into() }
    }
}

/// A kernel feature that is missing, or that this process may not use.
#[derive(Debug, thiserror::Error)]
#[error("this kernel has no {feature} ({option}), or does not let this process use it")]
pub struct MissingFeature {
    /// The feature's name for humans.
    pub feature: &'static str,
    /// The kernel options or modules that provide it.
    pub option: &'static str,
    /// The kernel's error.
    #[source]
    pub source: KernelError,
}

/// Tries every feature that a node with these duties could use, and returns those that are missing.
///
/// # Errors
/// When the probe itself cannot run, for example without `CAP_SYS_ADMIN` or for lack of memory. That says nothing about
/// the kernel's features.
pub async fn kernel_gaps(duties: NodeDuties) -> Result<Vec<KernelGap>, KernelError> {
    let missing = try_features(move |function| function.is_enabled(duties)).await?;
    let gap = |Missing { feature, function, source }| {
        feature.gap(function, io_error(&source).map_or(io::ErrorKind::Other, io::Error::kind))
    };
    Ok(missing.into_iter().map(gap).collect())
}

/// Tries the features that Services, VIPs and the pod network need.
///
/// # Errors
/// The first feature that is missing.
pub async fn probe() -> Result<(), MissingFeature> {
    use Function::{Agent, PodNetwork, Services, Vips};
    let missing = try_features(|function| [Agent, PodNetwork, Services, Vips].contains(&function)).await;
    let missing = missing.map_err(|source| MissingFeature {
        feature: "network namespaces",
        option: "CONFIG_NET_NS",
        source,
    })?;
    missing.into_iter().next().map_or(Ok(()), |Missing { feature, source, .. }| {
        Err(MissingFeature { feature: feature.name, option: feature.options, source })
    })
}

struct Missing {
    feature: &'static Feature,
    /// The most important of the wanted functions that need it.
    function: Function,
    source: KernelError,
}

/// The trials block while the kernel runs `modprobe`, and their thread stays in the temporary namespace. So they get a
/// thread of their own, for which nothing waits when the caller gives up.
async fn try_features(
    is_wanted: impl Fn(Function) -> bool + Send + 'static,
) -> Result<Vec<Missing>, KernelError> {
    let failed = |source| KernelError::Namespace { name: "(probe)".to_owned(), action: "create it", source };
    let run = move || {
        unshare(CloneFlags::CLONE_NEWNET).map_err(|errno| failed(errno.into()))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        runtime.block_on(try_here(is_wanted))
    };
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(run()))).map_err(failed)?;
    receiver.await.map_err(|_| failed(io::Error::other("the probe's thread died")))?
}

async fn try_here(is_wanted: impl Fn(Function) -> bool) -> Result<Vec<Missing>, KernelError> {
    let (mut trials, mut missing) = (Trials::new()?, Vec::new());
    for feature in &FEATURES {
        let Some(&function) = feature.needed_by.iter().find(|function| is_wanted(**function)) else {
            continue;
        };
        match trials.run(feature).await {
            Ok(()) => {}
            Err(error) if is_temporary(&error) => return Err(error),
            Err(source) => missing.push(Missing { feature, function, source }),
        }
    }
    Ok(missing)
}

/// Whether an error is due to the machine's present load, and not to what its kernel has.
fn is_temporary(error: &KernelError) -> bool {
    use io::ErrorKind::{Interrupted, OutOfMemory, StorageFull, WouldBlock};
    let Some(source) = io_error(error) else { return true };
    matches!(source.kind(), Interrupted | OutOfMemory | StorageFull | WouldBlock)
        || matches!(source.raw_os_error(), Some(libc::ENOBUFS | libc::EMFILE | libc::ENFILE))
}

/// The kernel's own answer, if the trial has got as far as asking.
fn io_error(error: &KernelError) -> Option<&io::Error> {
    if let KernelError::Refused { source, .. } | KernelError::Socket(source) = error {
        Some(source)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_is_not_taken_for_a_missing_feature() {
        let refused =
            |errno| KernelError::Refused { what: String::new(), source: io::Error::from_raw_os_error(errno) };
        for errno in [libc::ENOMEM, libc::ENOBUFS, libc::EMFILE, libc::ENOSPC, libc::EAGAIN] {
            assert!(is_temporary(&refused(errno)), "{errno}");
        }
        for errno in [libc::ENOENT, libc::EOPNOTSUPP, libc::EINVAL, libc::EPERM] {
            assert!(!is_temporary(&refused(errno)), "{errno}");
        }
        assert!(is_temporary(&KernelError::Closed));
    }
}
