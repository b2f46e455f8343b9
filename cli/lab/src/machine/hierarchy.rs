//! Finds the host's cgroup hierarchies, and where a node's cgroup belongs in each. It reads only the text it is given.

use std::path::{Path, PathBuf};

use litek8s_daemon::mountinfo::Mount;
use serde::{Deserialize, Serialize};

/// Where cgroups are mounted: cgroup v2 itself, or a tmpfs with one directory per hierarchy.
pub(super) const ROOT: &str = "/sys/fs/cgroup";
/// On cgroup v2, the child for a cgroup's own processes: a cgroup that gives controllers to its children can have none.
pub(super) const INIT_SCOPE: &str = "init.scope";

/// A node's cgroup in one hierarchy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Hierarchy {
    /// The mount point, on the host and on the node.
    pub(super) mount_point: PathBuf,
    /// `cgroup` or `cgroup2`.
    pub(super) file_system: String,
    /// The mount options that select a v1 hierarchy, such as `cpu,cpuacct` or `name=systemd`.
    pub(super) options: String,
    /// The node's cgroup, as a path on the host.
    pub(super) cgroup: PathBuf,
}

impl Hierarchy {
    /// Whether this is the only hierarchy of a cgroup v2 host.
    pub(super) fn is_unified(&self) -> bool {
        self.mount_point == Path::new(ROOT)
    }
}

/// The v2 cgroup that contains process 1 and the caller, relative to the root, given their `/proc/PID/cgroup`. That is
/// the root itself on a host, and the container's cgroup in a container that shares the host's cgroup namespace.
pub(super) fn top<'a>(init: &'a str, own: &'a str) -> Option<&'a Path> {
    let path = |text: &'a str| text.lines().find_map(|line| line.strip_prefix("0::/")).map(Path::new);
    let (init, own) = (path(init)?, path(own)?);
    let top = if init.ends_with(INIT_SCOPE) { init.parent()? } else { init };
    (own.starts_with(top) && !top.starts_with("..")).then_some(top)
}

/// The cgroups called `name`, given the mounts and the text of `/proc/self/cgroup`.
///
/// On v1 and hybrid hosts they lie below the caller's own, whose limits then hold for the node. On v2 a cgroup with
/// processes cannot give controllers to its children, so the node's lies below `top`.
pub(super) fn place(name: &str, mounts: &[Mount], own: &str, top: &Path) -> Vec<Hierarchy> {
    let mut found: Vec<Hierarchy> = Vec::new();
    for hierarchy in mounts.iter().filter_map(|mount| place_in(name, mount, own, top)) {
        // A later mount hides an earlier one.
        found.retain(|earlier| earlier.mount_point != hierarchy.mount_point);
        found.push(hierarchy);
    }
    found
}

fn place_in(name: &str, mount: &Mount, own: &str, top: &Path) -> Option<Hierarchy> {
    let Mount { root, point: mount_point, file_system, super_options, .. } = mount;
    let unified = mount_point == Path::new(ROOT);
    if !unified && mount_point.parent() != Some(Path::new(ROOT)) {
        return None;
    }
    // cgroups(7): ID:CONTROLLERS:PATH, without controllers for v2.
    let mut memberships = own.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (options, path) = memberships.find(|(controllers, _)| match file_system.as_str() {
        "cgroup" => controllers.split(',').all(|one| super_options.split(',').any(|option| option == one)),
        "cgroup2" => controllers.is_empty(),
        _ => false,
    })?;
    let parent = if unified { top } else { Path::new(path).strip_prefix(root).ok()? };
    Some(Hierarchy {
        mount_point: mount_point.to_owned(),
        file_system: file_system.to_owned(),
        options: options.to_owned(),
        cgroup: mount_point.join(parent).join(name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(mountinfo: &str, own: &str) -> Vec<String> {
        let text = |one: Hierarchy| format!("{} {} {}", one.file_system, one.options, one.cgroup.display());
        place("node", &litek8s_daemon::mountinfo::parse(mountinfo), own, Path::new(""))
            .into_iter()
            .map(text)
            .collect()
    }

    #[test]
    fn on_a_hybrid_host_a_node_stays_below_its_caller() {
        let mountinfo = "36 27 0:32 / /sys/fs/cgroup ro shared:9 - tmpfs tmpfs ro,mode=755\n\
            37 36 0:33 / /sys/fs/cgroup/cpu,cpuacct rw shared:10 - cgroup cgroup rw,cpu,cpuacct\n\
            38 36 0:34 /docker/7 /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
            39 36 0:35 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd\n\
            40 36 0:36 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw,nsdelegate\n\
            41 1 0:34 / /mnt/memory rw - cgroup cgroup rw,memory\n";
        let own = "3:name=systemd:/a:b\n2:memory:/docker/7/job\n1:cpu,cpuacct:/\n0::/user\n";
        let wanted = [
            "cgroup cpu,cpuacct /sys/fs/cgroup/cpu,cpuacct/node",
            "cgroup memory /sys/fs/cgroup/memory/job/node",
            "cgroup name=systemd /sys/fs/cgroup/systemd/a:b/node",
            "cgroup2  /sys/fs/cgroup/unified/user/node",
        ];
        assert_eq!(places(mountinfo, own), wanted);
    }

    #[test]
    fn in_a_container_a_node_stays_below_the_container() {
        for (init, own, wanted) in [
            ("0::/init.scope\n", "0::/user.slice/session-1.scope\n", Some("")),
            ("0::/\n", "0::/\n", Some("")),
            ("0::/docker/7\n", "0::/docker/7\n", Some("docker/7")),
            ("0::/docker/7/init.scope\n", "0::/docker/7/init.scope\n", Some("docker/7")),
            ("0::/pod/pause\n", "0::/pod/job\n", None),
            ("0::/../init.scope\n", "0::/../job\n", None),
        ] {
            assert_eq!(top(init, own), wanted.map(Path::new), "{init}");
        }
    }

    #[test]
    fn on_a_v2_host_a_node_lies_below_the_root() {
        let mountinfo = "35 24 0:30 / /sys/fs/cgroup rw shared:9 - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(places(mountinfo, "0::/user.slice/session-1.scope\n"), ["cgroup2  /sys/fs/cgroup/node"]);
        assert!(places("27 32 0:25 / /sys rw - sysfs sysfs rw\n", "0::/\n").is_empty());
    }
}
