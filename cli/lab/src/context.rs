//! The cluster's context in the user's own kubeconfig, on request.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

use anyhow::Result;

use crate::ClusterName;
use crate::state::Directory;

/// Adds the context, and returns its name.
pub(crate) fn merge(cluster: &ClusterName, directory: &Directory) -> Result<String> {
    let (path, name) = (std::path::absolute(litek8s_command::contexts::default_path()?)?, cluster.context());
    std::fs::write(record(directory), path.as_os_str().as_bytes())?;
    litek8s_command::contexts::merge(&directory.kubeconfig(), &path, &name)?;
    Ok(name)
}

/// Removes the context, if [`merge`] has added one.
pub(crate) fn remove(cluster: &ClusterName, directory: &Directory) -> Result<()> {
    let Ok(path) = std::fs::read(record(directory)) else { return Ok(()) };
    litek8s_command::contexts::remove(&PathBuf::from(OsString::from_vec(path)), &cluster.context()).map(drop)
}

/// The file that says which kubeconfig has the context: `down` may run with another environment.
fn record(directory: &Directory) -> PathBuf {
    directory.path().join("merged-into")
}
