//! The device nodes of a container, and the rules of its cgroup for them. The OCI runtime adds `/dev/null` and its like.

use std::fs::{self, Metadata};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::mount_table::normalize;
use crate::error::{Context, Result, RuntimeError};
use crate::{ContainerConfig, Device};

/// The entries of `/dev` of which a container has its own.
const OWN_DEVICES: [&str; 5] = ["console", "mqueue", "ptmx", "pts", "shm"];
/// `/dev/net/tun`, which runc allows by itself and crun does not. Making an interface with it takes `CAP_NET_ADMIN`.
const TUN: Number = Number { r#type: 'c', major: 10, minor: 200 };

#[derive(Debug, Clone, Copy, Serialize)]
struct Number {
    r#type: char,
    major: u32,
    minor: u32,
}

/// An entry of `linux.devices`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeviceNode {
    path: String,
    #[serde(flatten)]
    number: Number,
    file_mode: u32,
    uid: u32,
    gid: u32,
    #[serde(skip)]
    read_only: bool,
}

impl DeviceNode {
    /// `None` for a file that is no device.
    fn new(path: &Path, metadata: &Metadata) -> Option<Self> {
        let (kind, device) = (metadata.file_type(), metadata.rdev());
        let r#type = kind.is_block_device().then_some('b').or(kind.is_char_device().then_some('c'))?;
        Some(Self {
            path: path.to_str()?.to_owned(),
            number: Number { r#type, major: rustix::fs::major(device), minor: rustix::fs::minor(device) },
            file_mode: metadata.mode() & 0o777,
            uid: metadata.uid(),
            gid: metadata.gid(),
            read_only: false,
        })
    }

    fn read(device: &Device) -> Result<Self> {
        let metadata = fs::metadata(&device.source).at("read the device", &device.source)?;
        let node = Self::new(&normalize(&device.destination), &metadata).ok_or_else(|| {
            RuntimeError::Invalid(format!("{} is not a device node", device.source.display()))
        })?;
        Ok(Self { read_only: device.read_only, ..node })
    }
}

/// An entry of `linux.resources.devices`. Without a number it applies to all devices.
#[derive(Debug, Serialize)]
pub(super) struct Rule {
    allow: bool,
    #[serde(flatten)]
    number: Option<Number>,
    access: &'static str,
}

/// The devices that were asked for. A privileged container also gets those of the host whose paths are still free.
pub(super) fn read(container: &ContainerConfig) -> Result<Vec<DeviceNode>> {
    let mut nodes = container.devices.iter().map(DeviceNode::read).collect::<Result<Vec<_>>>()?;
    if container.spec.privileged {
        let mounted = container.spec.mounts.iter().map(|mount| &mount.destination);
        let taken: Vec<PathBuf> =
            mounted.chain(nodes.iter().map(|node| &node.path)).map(|path| normalize(path)).collect();
        let is_free = |node: &DeviceNode| !taken.iter().any(|path| Path::new(&node.path).starts_with(path));
        nodes.extend(of_host().into_iter().filter(is_free));
    }
    Ok(nodes)
}

/// A later rule overrides an earlier one.
pub(super) fn rules(nodes: &[DeviceNode], privileged: bool) -> Vec<Rule> {
    let mut rules = vec![Rule { allow: privileged, number: None, access: "rwm" }];
    if !privileged {
        let allow = |number, access| Rule { allow: true, number: Some(number), access };
        rules.push(allow(TUN, "rwm"));
        rules.extend(nodes.iter().map(|node| allow(node.number, if node.read_only { "rm" } else { "rwm" })));
    }
    rules
}

fn of_host() -> Vec<DeviceNode> {
    let (mut nodes, mut pending) = (Vec::new(), vec![PathBuf::from("/dev")]);
    while let Some(dir) = pending.pop() {
        // Devices come and go during the walk.
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let path = entry.path();
            let (Ok(metadata), Some(text)) = (entry.metadata(), path.to_str()) else { continue };
            let name = text.trim_start_matches("/dev/");
            if OWN_DEVICES.contains(&name) || name.starts_with('.') {
                continue;
            }
            if metadata.is_dir() {
                pending.push(path);
            } else {
                nodes.extend(DeviceNode::new(&path, &metadata));
            }
        }
    }
    nodes
}
