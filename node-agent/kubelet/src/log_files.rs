//! Where container logs are, as under a kubelet: log shippers mount exactly these directories.
//!
//! Another kubelet may share them, so only what belongs to a known pod is ever removed.

use std::io;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use litek8s_pod_worker::container_id;

use crate::disk::{absent, entries};
use crate::pod::{name, namespace, uid};

pub(crate) const PODS: &str = "/var/log/pods";
const LINKS: &str = "/var/log/containers";
/// The longest file name of Linux, in bytes.
const NAME_MAX: usize = 255;

/// The log of one run of a container.
pub(crate) fn path(pod: &Pod, container: &str, restart_count: i32) -> PathBuf {
    let owner = format!("{}_{}", namespace(pod), name(pod));
    let directory = fitted(owner, &format!("_{}", uid(pod)));
    Path::new(PODS).join(directory).join(container).join(format!("{restart_count}.log"))
}

fn link(pod: &Pod, container: &str, restart_count: i32) -> PathBuf {
    let id = container_id(uid(pod), container, restart_count);
    let owner = format!("{}_{}_{container}", name(pod), namespace(pod));
    Path::new(LINKS).join(fitted(owner, &format!("-{id}.log")))
}

/// A file name that ends with `suffix`, with as much of `stem` as fits.
fn fitted(mut stem: String, suffix: &str) -> String {
    stem.truncate(stem.floor_char_boundary(NAME_MAX.saturating_sub(suffix.len())));
    stem + suffix
}

/// Links the log of a new run, and removes that of the run before the previous one. Blocks.
pub(crate) fn rotate(pod: &Pod, container: &str, restart_count: i32) -> io::Result<()> {
    if let Some(old) = restart_count.checked_sub(2).filter(|old| *old >= 0) {
        absent(std::fs::remove_file(link(pod, container, old)))?;
        absent(litek8s_runtime::logs::remove(&path(pod, container, old)))?;
    }
    std::fs::create_dir_all(LINKS)?;
    let link = link(pod, container, restart_count);
    absent(std::fs::remove_file(&link))?;
    std::os::unix::fs::symlink(path(pod, container, restart_count), link)
}

/// Removes all logs of a pod, and the links to them. Blocks.
pub(crate) fn remove(uid: &str) -> io::Result<()> {
    let suffix = format!("_{uid}");
    let is_ours = |directory: &Path| directory.to_str().is_some_and(|path| path.ends_with(&suffix));
    for link in entries(LINKS)? {
        if link.read_link().is_ok_and(|log| log.ancestors().nth(2).is_some_and(is_ours)) {
            absent(std::fs::remove_file(link))?;
        }
    }
    entries(PODS)?
        .iter()
        .filter(|path| is_ours(path))
        .try_for_each(|path| absent(std::fs::remove_dir_all(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_names_fit_and_keep_what_identifies_them() {
        let metadata = serde_json::json!({"name": "p".repeat(253), "namespace": "n".repeat(63), "uid": "u1"});
        let pod: Pod = serde_json::from_value(serde_json::json!({"metadata": metadata})).unwrap();
        let (log, link) = (path(&pod, "app", 3), link(&pod, "app", 3));
        assert!(log.iter().chain(&link).all(|part| part.len() <= NAME_MAX));
        assert!(log.to_str().unwrap().ends_with("p_u1/app/3.log"));
        assert!(link.to_str().unwrap().ends_with(&format!("-{}.log", container_id("u1", "app", 3))));
    }
}
