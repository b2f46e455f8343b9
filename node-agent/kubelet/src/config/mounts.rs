//! The mounts of a container: its volumes, its files in `/etc`, and its termination message.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Container, VolumeMount};
use litek8s_runtime::{ContainerId, Mount, Propagation};
use litek8s_volume::{directory, sub_path};

use super::expansion::expand;
use super::{Subject, Variables, hosts, termination_message_path};
use crate::volumes::{Layout, MountedVolume};

/// Makes the sources of a container's mounts ready, and returns the mounts.
pub(super) fn prepare(
    subject: Subject<'_>,
    variables: &Variables,
    volumes: &BTreeMap<String, MountedVolume>,
    layout: &Layout,
    id: &ContainerId,
    resolv_conf: String,
) -> Result<Vec<Mount>, String> {
    let container = &subject.container.name;
    let mut mounts = Vec::new();
    for (index, wanted @ VolumeMount { name, .. }) in
        subject.container.volume_mounts.iter().flatten().enumerate()
    {
        let missing = || format!("cannot find volume {name:?} to mount into container {container:?}");
        let volume = volumes.get(name).filter(|volume| !volume.block).ok_or_else(missing)?;
        let mut mount = volume_mount(wanted, volume)?;
        if let Some(path) = sub_path_of(wanted, variables)? {
            let target = layout.sub_path(container, index)?;
            // The cause is kept from the pod's owner: with links, it would tell which files the host has.
            sub_path::bind(&mount.source, &path, &target).map_err(|error| {
                // A variable in a subPathExpr may come from a Secret.
                let error = error.without_paths();
                tracing::warn!(
                    pod = subject.pod.metadata.name,
                    container,
                    volume = name,
                    error,
                    "failed to prepare a subPath; the container does not start"
                );
                format!("failed to prepare subPath for volumeMount {name:?} of container {container:?}")
            })?;
            mount.source = target;
        }
        // A file system that does not answer is waited for here, where the pod's deletion can overtake the start.
        let is_directory = mount.source.is_dir();
        // Nothing is mounted below a file, and crun before 1.14.4 fails on it.
        mount.recursive_read_only &= is_directory;
        mounts.push(mount);
    }
    for file in own_files(subject, layout, id, resolv_conf)? {
        if !mounts.iter().any(|mount| Path::new(&mount.destination) == Path::new(&file.mount.destination)) {
            file.write()?;
            mounts.push(file.mount);
        }
    }
    create_nested_mount_points(&mounts, volumes)?;
    Ok(mounts)
}

fn volume_mount(wanted: &VolumeMount, volume: &MountedVolume) -> Result<Mount, String> {
    let propagation = match wanted.mount_propagation.as_deref() {
        None | Some("None") => Propagation::None,
        Some("HostToContainer") => Propagation::HostToContainer,
        Some("Bidirectional") => Propagation::Bidirectional,
        Some(other) => return Err(format!("invalid MountPropagation mode: {other:?}")),
    };
    let read_only = volume.read_only || wanted.read_only == Some(true);
    let recursive = matches!(wanted.recursive_read_only.as_deref(), Some("Enabled" | "IfPossible"));
    Ok(Mount {
        source: volume.path.clone(),
        destination: in_container(&wanted.mount_path),
        read_only,
        recursive_read_only: read_only && recursive,
        propagation,
    })
}

/// The `bindMountOptions` by the destinations of their mounts. Any other option could undo `readOnly` or reach the host.
pub(super) fn bind_options(container: &Container) -> Result<BTreeMap<String, Vec<String>>, String> {
    let mut all = BTreeMap::new();
    for mount in container.volume_mounts.iter().flatten() {
        let Some(options) = &mount.bind_mount_options else { continue };
        if let Some(other) = options.iter().find(|one| !matches!(one.as_str(), "nodev" | "noexec" | "nosuid"))
        {
            let name = &mount.name;
            return Err(format!(
                "volumeMount {name:?}: bindMountOptions takes nodev, noexec and nosuid, not {other:?}"
            ));
        }
        all.insert(in_container(&mount.mount_path), options.clone());
    }
    Ok(all)
}

/// Absolute, and without `.` or doubled slashes.
pub(super) fn in_container(path: &str) -> String {
    Path::new("/").join(path).components().collect::<PathBuf>().display().to_string()
}

/// The `subPath`, or the expanded `subPathExpr`, if the mount has one.
fn sub_path_of(mount: &VolumeMount, variables: &Variables) -> Result<Option<String>, String> {
    let mut missing = Vec::new();
    let path = match mount.sub_path_expr.as_deref().filter(|expression| !expression.is_empty()) {
        Some(expression) => expand(expression, |name| {
            let value = variables.get(name).filter(|value| !value.is_empty());
            missing.extend(value.is_none().then(|| name.to_owned()));
            value.map(String::as_str)
        }),
        None => Some(mount.sub_path.clone().unwrap_or_default()),
    };
    if !missing.is_empty() {
        return Err(format!("missing value for {}", missing.join(", ")));
    }
    // The message has the path as it is written: a variable in it may come from a Secret.
    let written = mount.sub_path_expr.as_ref().or(mount.sub_path.as_ref()).map_or("", String::as_str);
    match path.filter(|path| sub_path::validate(path).is_ok()) {
        Some(path) => Ok(Some(path).filter(|path| !path.is_empty())),
        None => Err(format!("unable to provision SubPath `{written}`: must be a relative path without '..'")),
    }
}

/// A file that the kubelet gives a container, unless the container mounts something else there.
struct OwnFile {
    mount: Mount,
    content: String,
    mode: u32,
    /// Whether it is written once for a sandbox, so that a container such as a VPN's can change it for the others.
    per_sandbox: bool,
}

impl OwnFile {
    fn write(&self) -> Result<(), String> {
        let path = &self.mount.source;
        let write = |path: &Path| {
            directory::write_file(path, self.content.as_bytes(), self.mode).map_err(|e| e.to_string())
        };
        if !self.per_sandbox {
            return write(path);
        }
        if path.exists() {
            return Ok(());
        }
        let draft = path.with_extension("new");
        write(&draft)?;
        std::fs::rename(draft, path).map_err(|error| format!("failed to write {}: {error}", path.display()))
    }
}

/// Removes the `/etc` files of a pod that has no sandbox. The first container of the next one gets new ones.
pub(crate) async fn remove_sandbox_files(pod_dir: PathBuf) -> Result<(), String> {
    let etc = Layout(pod_dir).etc();
    match tokio::fs::remove_dir_all(&etc).await {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(format!("failed to remove {}: {error}", etc.display()))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

fn own_files(
    subject: Subject<'_>,
    layout: &Layout,
    id: &ContainerId,
    resolv_conf: String,
) -> Result<Vec<OwnFile>, String> {
    let Subject { pod, container, context } = subject;
    let read_only =
        container.security_context.as_ref().and_then(|own| own.read_only_root_filesystem) == Some(true);
    let etc = |name: &str, content| {
        let (source, destination) = (layout.etc().join(name), format!("/etc/{name}"));
        // As upstream, where `hosts` is the kubelet's and the others are containerd's.
        let per_sandbox = name != "hosts";
        let read_only = read_only && per_sandbox;
        OwnFile {
            mount: Mount { source, destination, read_only, ..Mount::default() },
            content,
            mode: 0o644,
            per_sandbox,
        }
    };
    let of_host = std::fs::read("/etc/hosts").unwrap_or_default();
    let mut files = vec![
        etc("hosts", hosts::hosts_file(pod, context, &String::from_utf8_lossy(&of_host))),
        etc("hostname", hosts::kernel_hostname(pod, context)? + "\n"),
        etc("resolv.conf", resolv_conf),
    ];
    if let Some(path) = container.termination_message_path.as_deref().filter(|path| !path.is_empty()) {
        let (source, destination) = (termination_message_path(&layout.0, id), in_container(path));
        let mount = Mount { source, destination, ..Mount::default() };
        files.push(OwnFile { mount, content: String::new(), mode: 0o666, per_sandbox: false });
    }
    Ok(files)
}

/// Makes the mount points that lie in a projected volume, which is read-only by the time the runtime gets to them.
fn create_nested_mount_points(
    mounts: &[Mount],
    volumes: &BTreeMap<String, MountedVolume>,
) -> Result<(), String> {
    for inner in mounts {
        let around = mounts.iter().filter_map(|outer| {
            let relative = Path::new(&inner.destination).strip_prefix(&outer.destination).ok()?.to_str()?;
            (!relative.is_empty()).then_some((outer, relative))
        });
        let Some((outer, relative)) = around.min_by_key(|(_, relative)| relative.len()) else { continue };
        if volumes.values().any(|volume| volume.projected && volume.path == outer.source) {
            sub_path::create_mount_point(&outer.source, relative, inner.source.is_dir())
                .map_err(|e| e.to_string())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::parse;

    #[tokio::test]
    async fn a_containers_resolver_lasts_as_long_as_its_sandbox() {
        let dir = tempfile::tempdir().unwrap();
        let source = Layout(dir.path().to_owned()).etc().join("resolv.conf");
        let mount = Mount { source: source.clone(), ..Mount::default() };
        let file = OwnFile { mount, content: "cluster".to_owned(), mode: 0o644, per_sandbox: true };
        let at_next_start = || file.write().map(|()| std::fs::read_to_string(&source).unwrap()).unwrap();
        assert_eq!(at_next_start(), "cluster");
        std::fs::write(&source, "vpn").unwrap();
        assert_eq!(at_next_start(), "vpn");
        remove_sandbox_files(dir.path().to_owned()).await.unwrap();
        assert_eq!(at_next_start(), "cluster");
    }

    #[test]
    fn a_sub_path_expression_must_expand_to_a_path_inside_the_volume() {
        let variables = [("POD", "web"), ("EMPTY", ""), ("UP", ".."), ("ROOT", "/tmp")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let of = |text| {
            sub_path_of(&parse(json!({"name": "v", "mountPath": "/v", "subPathExpr": text})), &variables)
        };
        assert_eq!(of("logs/$(POD)").unwrap().unwrap(), "logs/web");
        assert_eq!(of("").unwrap(), None);
        assert_eq!(of("$(EMPTY)/$(NONE)").unwrap_err(), "missing value for EMPTY, NONE");
        assert!(of("a/$(UP)/b").is_err() && of("$(ROOT)").is_err());
    }

    #[test]
    fn a_bind_mount_option_can_only_restrict() {
        let of = |option: &str| {
            bind_options(&parse(json!({"volumeMounts": [{"mountPath": "v/", "bindMountOptions": [option]}]})))
        };
        assert_eq!(of("noexec").unwrap()["/v"], ["noexec"]);
        assert!(["rw", "rshared", "noexec,rw", ""].into_iter().all(|option| of(option).is_err()));
    }

    #[test]
    fn a_read_only_volume_stays_so_whatever_its_mount_says() {
        let volume = MountedVolume { path: "/source".into(), read_only: true, projected: true, block: false };
        let wanted = json!({"name": "v", "mountPath": "etc//app/", "readOnly": false, "mountPropagation": "HostToContainer"});
        let mount = volume_mount(&parse(wanted), &volume).unwrap();
        assert_eq!((mount.destination.as_str(), mount.read_only), ("/etc/app", true));
        assert_eq!(mount.propagation, Propagation::HostToContainer);
    }
}
