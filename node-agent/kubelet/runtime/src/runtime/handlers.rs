//! The OCI runtimes that a RuntimeClass can name. A program is looked for at each sandbox's creation, so one that is
//! installed later needs no restart.

use std::path::PathBuf;

use super::{Choice, Config};
use crate::error::{Result, RuntimeError};

/// Each handler with its program, by the names of k3s and of NVIDIA's operator. All take runc's command line.
const PROGRAMS: [(&str, &str); 6] = [
    ("crun", "crun"),
    ("runc", "runc"),
    ("nvidia", "nvidia-container-runtime"),
    ("nvidia-cdi", "nvidia-container-runtime.cdi"),
    ("nvidia-experimental", "nvidia-container-runtime-experimental"),
    ("nvidia-legacy", "nvidia-container-runtime.legacy"),
];
/// Where that operator installs them.
const NVIDIA_TOOLKIT: &str = "/usr/local/nvidia/toolkit";

/// The name of the program behind the handler of a RuntimeClass.
///
/// # Errors
/// When no node can have this handler, such as gVisor's.
pub fn handler_program(handler: &str) -> Result<&'static str> {
    PROGRAMS.into_iter().find(|(name, _)| *name == handler).map(|(_, program)| program).ok_or_else(|| {
        let known = PROGRAMS.map(|(name, _)| name).join(", ");
        RuntimeError::Invalid(format!("no runtime for {handler:?} is configured; the handlers are {known}"))
    })
}

/// The program of a handler; `None` for the node's own runtime, whose version is `own`. crun and runc isolate alike, so
/// one stands in for the other.
pub(super) fn find(config: &Config, own: &str, handler: &str) -> Result<Option<PathBuf>> {
    let program = handler_program(handler)?;
    let directories = config.search_path.iter().cloned().chain([PathBuf::from(NVIDIA_TOOLKIT)]);
    let found = directories.map(|dir| dir.join(program)).find(|path| path.is_absolute() && path.is_file());
    match handler {
        // It is the node's own wherever it is allowed and works.
        "crun" => Ok(None),
        "runc" => Ok(found.filter(|_| config.choice == Choice::Auto && !own.starts_with("runc:"))),
        _ => found.map(Some).ok_or_else(|| {
            RuntimeError::Invalid(format!(
                "no runtime for {handler:?} is configured: install {program} on the node"
            ))
        }),
    }
}
