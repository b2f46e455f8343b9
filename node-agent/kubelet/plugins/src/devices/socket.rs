//! `kubelet.sock`, for plugins and for exporters, and the plugins' own sockets. No other kind of file is removed.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Component, Path};

use crate::Endpoint;
use litek8s_daemon::backoff::retry;
use tokio::net::UnixListener;

/// The directory of the sockets, in the kubelet's root.
pub const DIRECTORY: &str = "device-plugins";
/// The directory of the pod resources API, in the kubelet's root.
pub const POD_RESOURCES: &str = "pod-resources";
const SOCKET: &str = "kubelet.sock";

/// Tries until it can listen. Gives up if another kubelet does, which would otherwise lose its socket at its restart.
pub(crate) async fn listen(directory: &Path) -> Option<UnixListener> {
    let mut is_cleared = false;
    let listener =
        retry(&format!("listen in {}", directory.display()), || try_listen(directory, &mut is_cleared)).await;
    if listener.is_none() {
        tracing::warn!(directory = %directory.display(), "failed to listen on a socket that another kubelet uses: stop that kubelet and restart the agent");
    }
    listener
}

/// Makes the running plugins register again: some watch for the loss of their own socket, others for a new one of ours.
/// A plugin that comes after that cannot register yet and retries by itself, so a further attempt leaves its socket.
fn try_listen(directory: &Path, is_cleared: &mut bool) -> io::Result<Option<UnixListener>> {
    let path = directory.join(SOCKET);
    if UnixStream::connect(&path).is_ok() {
        return Ok(None);
    }
    for entry in fs::read_dir(directory)?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_socket()) && (!*is_cleared || entry.path() == path) {
            remove(&entry.path())?;
        }
    }
    *is_cleared = true;
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(Some(listener))
}

/// The socket that a plugin has named in its registration.
pub(crate) fn endpoint(root: &Path, name: &str) -> Result<Endpoint, String> {
    let relative = Path::new(name.trim_start_matches('/'));
    if relative.file_name().is_none() || relative.components().any(|part| part == Component::ParentDir) {
        return Err(format!("the endpoint {name:?} is not the name of a socket in {DIRECTORY}"));
    }
    Ok(Endpoint::new(root.join(DIRECTORY).join(relative)))
}

/// Removes each `kubelet.sock` below this root, unless another kubelet listens there. Blocks.
pub fn remove_socket(root: &Path) -> io::Result<()> {
    let paths = [DIRECTORY, POD_RESOURCES].map(|directory| root.join(directory).join(SOCKET));
    paths.iter().filter(|path| UnixStream::connect(path).is_err()).try_for_each(|path| remove(path))
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sockets_are_removed_unless_another_kubelet_runs() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(DIRECTORY).join(name);
        fs::create_dir(path("")).unwrap();
        fs::write(path("file"), "").unwrap();
        let (other, _plugin) =
            (listen(&path("")).await.unwrap(), UnixListener::bind(path("plugin.sock")).unwrap());
        remove_socket(root.path()).unwrap();
        assert!(listen(&path("")).await.is_none() && path("plugin.sock").exists());
        drop(other);
        listen(&path("")).await.unwrap();
        assert!(!path("plugin.sock").exists() && path("file").exists());
    }

    #[tokio::test]
    async fn a_retry_leaves_the_socket_that_a_plugin_has_created_again() {
        let directory = tempfile::tempdir().unwrap();
        let [own, plugin] = [SOCKET, "plugin.sock"].map(|name| directory.path().join(name));
        fs::create_dir(&own).unwrap();
        let _old = UnixListener::bind(&plugin).unwrap();
        let mut listening = Box::pin(listen(directory.path()));
        assert!(futures::poll!(&mut listening).is_pending() && !plugin.exists());
        let _new = UnixListener::bind(&plugin).unwrap();
        fs::remove_dir(&own).unwrap();
        assert!(listening.await.is_some() && plugin.exists());
    }

    #[test]
    fn an_endpoint_stays_in_the_directory() {
        let root = Path::new("root");
        assert_eq!(endpoint(root, "/a.sock").unwrap().path(), Path::new("root/device-plugins/a.sock"));
        assert!(endpoint(root, "../a.sock").is_err() && endpoint(root, "").is_err());
    }
}
