//! What supervisors and containers inherit from the parent: its cgroup, limits and session, and nothing of the agent.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getpid, getrlimit, setrlimit};
use rustix::thread::{CapabilitySet, capability_is_in_bounding_set};

use crate::Qos;
use crate::cgroup::Cgroup;
use crate::error::{Context, Result};
use crate::layout::{StateDir, names};
use crate::protocol::ParentInfo;

/// The limit of open files in a container. Some programs close every possible descriptor, so it is never infinite.
const OPEN_FILES: u64 = 1 << 20;
/// Supervisors are the OOM killer's last choice.
const OOM_SCORE_ADJ: &str = "-999";

/// Closes what the starting process left open by mistake, which would otherwise stay open as long as any pod runs.
pub(super) fn close_inherited_files(except: &[i32]) {
    let open = names(Path::new("/proc/self/fd")).unwrap_or_default();
    for fd in
        open.iter().filter_map(|name| name.parse::<i32>().ok()).filter(|fd| *fd > 2 && !except.contains(fd))
    {
        // The descriptor of the listing itself is closed already.
        let _ = nix::unistd::close(fd);
    }
}

/// Creates our cgroups, moves this process into that of the supervisors, and returns their root: the unit's cgroup for a
/// systemd service, else one beside those of systemd, which no unit's stop reaches.
pub(super) fn enter_cgroup(state: &StateDir, service: bool) -> Result<Cgroup> {
    let top = Cgroup::namespace_root()?;
    let own = fs::read_to_string("/proc/self/cgroup").context("read /proc/self/cgroup")?;
    let root = if let Some(unit) = unit_cgroup(&own).filter(|_| service) {
        top.at(unit)
    } else {
        if top.create_inner().is_err() {
            // The root of a container's cgroup namespace cannot pass controllers on while it has processes.
            for pid in top.own_processes() {
                let _ = top.child("init").add(pid);
            }
            top.create_inner()?;
        }
        top.at(&state.default_cgroup())
    };
    root.supervisors().add(getpid())?;
    root.create_inner()?;
    for qos in [Qos::Guaranteed, Qos::Burstable, Qos::BestEffort] {
        root.class(qos).create_inner()?;
    }
    Ok(root)
}

/// The cgroup of the systemd service in a `/proc/PID/cgroup`.
fn unit_cgroup(text: &str) -> Option<&str> {
    let path = |marker: &str| text.lines().find_map(|line| Some(line.split_once(marker)?.1));
    let own = path(":name=systemd:").or_else(|| path("0::"))?;
    Some(own.strip_suffix("/supervisors").unwrap_or(own)).filter(|unit| unit.ends_with(".service"))
}

/// Sets the limits as far as this process may, and returns what containers can get.
pub(super) fn prepare(root: &Cgroup) -> Result<ParentInfo> {
    rustix::process::umask(Mode::from_raw_mode(0o022));
    std::env::set_current_dir("/").context("change to /")?;
    // Without CAP_SYS_RESOURCE, the hard limit cannot rise and the score cannot fall.
    let limit = |files| setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files });
    limit(Some(OPEN_FILES))
        .or_else(|_| limit(getrlimit(Resource::Nofile).maximum))
        .context("raise the limit of open files")?;
    let _ = fs::write("/proc/self/oom_score_adj", OOM_SCORE_ADJ);
    let score = fs::read_to_string("/proc/self/oom_score_adj").context("read the OOM score")?;

    let permitted = rustix::thread::capabilities(None).context("read the capabilities")?.permitted;
    let bounded =
        |bit: &u64| capability_is_in_bounding_set(CapabilitySet::from_bits_retain(*bit)).unwrap_or(false);
    Ok(ParentInfo {
        cgroup: root.path().to_owned(),
        mount_namespace: fs::metadata("/proc/self/ns/mnt").context("read the mount namespace")?.ino(),
        capabilities: (0..64).map(|number| 1_u64 << number).filter(bounded).sum::<u64>() & permitted.bits(),
        min_oom_score_adj: score.trim().parse().unwrap_or(0),
    })
}

/// Leaves the agent's session and standard streams.
pub(super) fn leave_session() -> Result<()> {
    rustix::process::setsid().context("start a session")?;
    let null = File::options().read(true).write(true).open("/dev/null").context("open /dev/null")?;
    rustix::stdio::dup2_stdin(&null)
        .and_then(|()| rustix::stdio::dup2_stdout(&null))
        .and_then(|()| rustix::stdio::dup2_stderr(&null))
        .context("redirect the standard streams")
}

/// Tells systemd that the socket listens (sd_notify(3)), so that an agent ordered after this unit finds it.
pub(super) fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        eprintln!("litek8s: failed to notify systemd: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_services_cgroup_is_taken_as_delegated() {
        let unit = "/system.slice/litek8s-pods.service";
        assert_eq!(unit_cgroup(&format!("0::{unit}\n")), Some(unit));
        assert_eq!(
            unit_cgroup(&format!("4:cpuset:/\n1:name=systemd:{unit}/supervisors\n0::/\n")),
            Some(unit)
        );
        assert_eq!(unit_cgroup("0::/user.slice/session-1.scope\n"), None);
    }
}
