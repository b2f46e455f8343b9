//! Reads from the host what a container's configuration depends on: devices, a seccomp profile, and mount propagation.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use serde_json::Value;

use super::devices::{self, DeviceNode};
use crate::error::{Context, Result, RuntimeError, blocking};
use crate::{ContainerConfig, Mount, Propagation, Seccomp};

const MAX_PROFILE_BYTES: u64 = 1 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// What was read for one container.
#[derive(Debug, Default)]
pub(crate) struct Host {
    pub(super) devices: Vec<DeviceNode>,
    /// For [`Seccomp::Localhost`].
    pub(super) seccomp_profile: Value,
}

impl Host {
    pub(crate) async fn read(container: Arc<ContainerConfig>) -> Result<Self> {
        let read = blocking(move || Self::read_blocking(&container));
        tokio::time::timeout(READ_TIMEOUT, read).await.context("read the container's volumes and devices")?
    }

    fn read_blocking(container: &ContainerConfig) -> Result<Self> {
        let spec = &container.spec;
        spec.mounts.iter().try_for_each(check_propagation)?;
        let mut host = Self { devices: devices::read(container)?, ..Self::default() };
        if !spec.privileged
            && let Seccomp::Localhost(path) = &spec.seccomp
        {
            host.seccomp_profile = read_profile(path)?;
        }
        Ok(host)
    }
}

fn read_profile(path: &Path) -> Result<Value> {
    let invalid = |why: &str| RuntimeError::Invalid(format!("seccomp profile {} {why}", path.display()));
    // Opening a FIFO would otherwise block.
    let file = rustix::fs::open(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty());
    let mut bytes = Vec::new();
    let mut limited = File::from(file.at("open seccomp profile", path)?).take(MAX_PROFILE_BYTES + 1);
    if limited.read_to_end(&mut bytes).at("read seccomp profile", path)? as u64 > MAX_PROFILE_BYTES {
        return Err(invalid("is larger than 1 MiB"));
    }
    let profile: Value =
        serde_json::from_slice(&bytes).map_err(|error| invalid(&format!("is not JSON: {error}")))?;
    if profile["defaultAction"].is_string() { Ok(profile) } else { Err(invalid("has no defaultAction")) }
}

/// The kernel would accept a mount that cannot propagate, and nothing would ever arrive.
fn check_propagation(mount: &Mount) -> Result<()> {
    let tags: &[&str] = match mount.propagation {
        Propagation::None => return Ok(()),
        Propagation::HostToContainer => &["shared:", "master:"],
        Propagation::Bidirectional => &["shared:"],
    };
    let source = mount.source.canonicalize().at("resolve", &mount.source)?;
    let table = fs::read("/proc/self/mountinfo").context("read the mount table")?;
    if has_tag(&String::from_utf8_lossy(&table), &source, tags) {
        return Ok(());
    }
    Err(RuntimeError::Invalid(format!(
        "mounts cannot propagate from {}, which is not on a shared mount: run `mount --make-rshared /` on the node",
        source.display()
    )))
}

/// Whether the mount that contains `path` has an optional field (proc_pid_mountinfo(5)) that starts with one of `tags`.
fn has_tag(mountinfo: &str, path: &Path, tags: &[&str]) -> bool {
    let mounts = mountinfo.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(4).take_while(|field| *field != "-");
        let point = fields.next()?.replace("\\040", " ");
        path.starts_with(&point)
            .then(|| (point.len(), fields.any(|field| tags.iter().any(|tag| field.starts_with(tag)))))
    });
    mounts.max_by_key(|(length, _)| *length).is_some_and(|(_, tagged)| tagged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_mount_decides_about_propagation() {
        let table =
            "1 0 8:1 / / rw shared:1 - ext4 /dev/a rw\n2 1 8:2 / /my\\040data rw - ext4 shared:x rw\n";
        assert!(has_tag(table, Path::new("/my database"), &["shared:"]));
        assert!(!has_tag(table, Path::new("/my data/x"), &["shared:"]));
    }

    #[test]
    fn a_bad_profile_is_refused_by_its_path() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (content, why) in
            [("[]", "has no defaultAction"), ("{", "is not JSON"), (&" ".repeat(2 << 20), "is larger")]
        {
            fs::write(&file, content).unwrap();
            let error = read_profile(file.path()).unwrap_err().to_string();
            assert!(error.contains(&format!("{} {why}", file.path().display())), "{error}");
        }
    }
}
