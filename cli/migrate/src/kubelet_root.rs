//! Finds the drivers and plugins that are set up for the kubelet of another distribution, such as MicroK8s or k0s. They
//! start, and register where no node looks. Pure.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use crate::json::{items, text};
use crate::report::{Judgement, Verdict, excerpt};
use crate::variables::UNKNOWN;

const ROOT: &str = "/var/lib/kubelet";
/// Only the root directory of a kubelet has these.
const FOLDERS: [&str; 3] = ["plugins_registry", "device-plugins", "pod-resources"];
/// In these, `kubelet` is the program, its settings, its log or its cgroup.
const OTHER_USES: [&str; 8] = ["/etc", "/usr", "/bin", "/opt/bin", "/var/log", "/sys", "/run", "/var/run"];
/// Parts of the names of flags, variables and fields, in lower case and without separators.
const SETTINGS: [&str; 4] = ["kubeletroot", "kubeletdir", "kubeletpath", "kubeletregistrationpath"];

/// The absolute paths in an object that are outside of the nodes' root directory.
#[derive(Default)]
struct Paths<'a> {
    of_host: Vec<&'a Path>,
    of_settings: Vec<&'a Path>,
    of_containers: BTreeSet<&'a Path>,
}

/// For a workload, or for the ConfigMap or custom object that configures an operator.
pub(crate) fn judge(object: &Value) -> Option<Judgement> {
    let mut paths = Paths::default();
    paths.collect(&object["spec"]);
    paths.collect(&object["data"]);
    // A program may know the right directory by the name that it has in its container.
    let mut settings =
        paths.of_settings.iter().filter(|path| !path.ancestors().any(|it| paths.of_containers.contains(it)));
    let mounted = paths.of_host.iter().find_map(|path| root_of(path));
    let root = mounted.or_else(|| settings.next().map(|path| root_of(path).unwrap_or(path)))?;
    let advice = format!(
        "it expects the kubelet's root directory at {}, and nodes have it at {ROOT}: change the path, or give every \
         node --kubelet-root-dir",
        excerpt(&root.to_string_lossy())
    );
    Some((Verdict::Edit, advice))
}

impl<'a> Paths<'a> {
    fn collect(&mut self, value: &'a Value) {
        if let Some((flag, path)) = value.as_str().and_then(|word| word.split_once('=')) {
            self.add_setting(flag, path);
        }
        items(value).for_each(|item| self.collect(item));
        for (key, field) in value.as_object().into_iter().flatten() {
            match (key.as_str(), field.as_str()) {
                ("hostPath", _) => self.of_host.extend(text(&field["path"]).and_then(outside_root)),
                ("mountPath", Some(path)) => self.of_containers.extend(outside_root(path)),
                ("value", Some(path)) => self.add_setting(text(&value["name"]).unwrap_or_default(), path),
                (name, Some(path)) => self.add_setting(name, path),
                (_, None) => self.collect(field),
            }
        }
    }

    fn add_setting(&mut self, name: &str, value: &'a str) {
        let is_about_root = |_: &&Path| {
            let name = name.replace(['-', '_'], "").to_lowercase();
            SETTINGS.iter().any(|part| name.contains(part))
        };
        self.of_settings.extend(outside_root(value).filter(is_about_root));
    }
}

fn outside_root(path: &str) -> Option<&Path> {
    let is_known = path.starts_with('/') && !path.contains(UNKNOWN) && !path.contains('$');
    Some(Path::new(path)).filter(|path| is_known && !path.starts_with(ROOT))
}

/// The root directory of a kubelet, if the path is in one.
fn root_of(path: &Path) -> Option<&Path> {
    let folder = path.ancestors().find(|it| FOLDERS.iter().any(|name| it.ends_with(name)));
    let has_other_use = OTHER_USES.iter().any(|it| path.starts_with(it));
    folder
        .and_then(Path::parent)
        .or_else(|| path.ancestors().find(|it| it.ends_with("kubelet") && !has_other_use))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn another_root_is_found_in_mounts_flags_variables_and_fields() {
        let mount = |path: &str| json!({"volumes": [{"hostPath": {"path": path}}]});
        let microk8s = "/var/snap/microk8s/common/var/lib/kubelet";
        let flag = "--kubelet-root-dir=/host/kubelet";
        for (spec, root) in [
            (mount("/var/lib/kubelet//plugins_registry/"), None),
            (mount("/usr/bin/kubelet"), None),
            (mount("/unknown-variable/plugins_registry"), None),
            (mount("/data/k8s/device-plugins/"), Some("/data/k8s")),
            (mount("/var/lib/k0s/kubelet/pods"), Some("/var/lib/k0s/kubelet")),
            (mount(microk8s), Some(microk8s)),
            (json!({"env": [{"name": "KUBELET_ROOT_DIR", "value": "/data/k8s"}]}), Some("/data/k8s")),
            (json!({"driver": {"kubeletDirPath": microk8s}}), Some(microk8s)),
            (json!({"args": [flag]}), Some("/host/kubelet")),
            (json!({"args": [flag], "volumeMounts": [{"mountPath": "/host"}]}), None),
        ] {
            let advice = judge(&json!({"spec": spec})).map(|(_, advice)| advice);
            let named = advice.as_deref().and_then(|it| Some(it.split_once(" at ")?.1.split_once(',')?.0));
            assert_eq!(named, root, "{spec}");
        }
    }
}
