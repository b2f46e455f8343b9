//! What is mounted at a path that a program has failed to open. Pure.

use std::path::Path;

use k8s_openapi::api::core::v1::{Container, Pod, Volume};

use super::Reference;
use crate::runtime::mounts::mount_of;

#[derive(Clone, Copy)]
enum Errno {
    NoEntry,
    Access,
    ReadOnly,
}

/// The words of `strerror`, in lower case.
const ERRORS: [(&str, Errno); 4] = [
    ("no such file", Errno::NoEntry),
    ("permission denied", Errno::Access),
    ("operation not permitted", Errno::Access),
    ("read-only file system", Errno::ReadOnly),
];

/// For the last line with such an error about which the pod says something. `hidden` is what the node has seen in the
/// image below the container's volumes.
pub(super) fn find(pod: &Pod, container: &Container, hidden: &[String], log: &str) -> Option<Reference> {
    log.rsplit(" | ").find_map(|line| {
        let lower = line.to_ascii_lowercase();
        let (_, errno) = ERRORS.iter().find(|(words, _)| lower.contains(words))?;
        // A line may begin with the path of the program.
        let path = line.rsplit(|c: char| c.is_whitespace() || "\"'`()[]:,;=\\".contains(c)).find(|word| {
            word.strip_prefix('/').is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/'))
        })?;
        describe(pod, container, hidden, path, *errno)
    })
}

fn describe(
    pod: &Pod,
    container: &Container,
    hidden: &[String],
    path: &str,
    errno: Errno,
) -> Option<Reference> {
    let Some((mount, volume)) = mount_of(pod, container, path) else {
        let is_read_only = container.security_context.as_ref()?.read_only_root_filesystem == Some(true);
        let fact = format!("{path} is not in a volume, and the container has readOnlyRootFilesystem");
        return (is_read_only && matches!(errno, Errno::ReadOnly)).then_some(Reference { fact, fix: None });
    };
    let (place, source) = (&mount.mount_path, source(volume));
    let is_configuration = volume.config_map.is_some() || volume.secret.is_some();
    let (fact, fix) = match errno {
        Errno::NoEntry if Path::new(path) == Path::new(place) => return None,
        Errno::NoEntry => match hidden.iter().find(|hidden| Path::new(path).starts_with(hidden)) {
            Some(hidden) => (
                format!("{source} is mounted over {place}, and hides the image's {hidden}"),
                Some("mount the volume elsewhere, or mount its files one by one with subPath".to_owned()),
            ),
            None => (format!("{path} is below {place}, where {source} is mounted"), None),
        },
        Errno::Access => {
            let mode = volume.secret.as_ref().map(|source| source.default_mode);
            let mode = mode.or(volume.config_map.as_ref().map(|source| source.default_mode)).flatten();
            let mode = mode.map(|mode| format!(", with defaultMode {mode:04o}")).unwrap_or_default();
            (format!("{path} is in {source}{mode}"), None)
        }
        Errno::ReadOnly if is_configuration => {
            (format!("{path} is in {source}, which is never writable"), None)
        }
        Errno::ReadOnly if mount.read_only == Some(true) => {
            (format!("{path} is in {source}, which is mounted with readOnly"), None)
        }
        Errno::ReadOnly => (format!("{path} is in {source}"), None),
    };
    Some(Reference { fact, fix })
}

fn source(volume: &Volume) -> String {
    let origin = [
        ("ConfigMap", volume.config_map.as_ref().map(|source| &source.name)),
        ("Secret", volume.secret.as_ref().and_then(|source| source.secret_name.as_ref())),
        ("PVC", volume.persistent_volume_claim.as_ref().map(|source| &source.claim_name)),
        ("hostPath", volume.host_path.as_ref().map(|source| &source.path)),
    ];
    let origin = origin.into_iter().find_map(|(kind, name)| Some(format!(" ({kind} {})", name?)));
    format!("the volume {}{}", volume.name, origin.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_path_with_an_error_is_shown_with_its_innermost_mount() {
        let mounts =
            json!([{"name": "conf", "mountPath": "/etc/app"}, {"name": "key", "mountPath": "/etc/app/tls"}]);
        let pod = json!({"metadata": {}, "spec": {
            "containers": [{"name": "c", "volumeMounts": mounts, "securityContext": {"readOnlyRootFilesystem": true}}],
            "volumes": [{"name": "conf", "configMap": {"name": "web"}},
                {"name": "key", "secret": {"secretName": "tls", "defaultMode": 0o400}}]}});
        let pod: Pod = from_value(pod).unwrap();
        for (log, expected) in [
            (
                r#"open() "/etc/app/main.conf" failed (2: No such file or directory) | exiting"#,
                "the volume conf (ConfigMap web) is mounted over /etc/app, and hides the image's /etc/app/main.conf",
            ),
            (
                "/etc/app/mian.conf: No such file or directory",
                "/etc/app/mian.conf is below /etc/app, where the volume conf (ConfigMap web) is mounted",
            ),
            (
                "/etc/app/run.sh: can't open /etc/app/tls/key: Permission denied",
                "/etc/app/tls/key is in the volume key (Secret tls), with defaultMode 0400",
            ),
            (
                "touch: /etc/app/x: Read-only file system",
                "/etc/app/x is in the volume conf (ConfigMap web), which is never writable",
            ),
            (
                "mkdir /etc/apple: read-only file system",
                "/etc/apple is not in a volume, and the container has readOnlyRootFilesystem",
            ),
            ("/etc/app/run.sh: /usr/bin/tool: No such file or directory", ""),
            ("reading /etc/app/main.conf | http://db/etc/app/x: no such file", ""),
        ] {
            let hidden = ["/etc/app/main.conf".to_owned()];
            let found = find(&pod, &pod.spec.as_ref().unwrap().containers[0], &hidden, log);
            assert_eq!(
                found.as_ref().is_some_and(|found| found.fix.is_some()),
                expected.contains("hides"),
                "{log}"
            );
            assert_eq!(found.map(|found| found.fact).unwrap_or_default(), expected, "{log}");
        }
    }
}
