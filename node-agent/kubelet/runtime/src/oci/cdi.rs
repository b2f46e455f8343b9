//! Finds the devices of the Container Device Interface (CDI). The files are read for each container that names one, so
//! nothing is watched or cached. A damaged file harms only the containers that need it.

mod edits;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::IgnoredAny;

pub(super) use edits::{Edits, Node};

use crate::error::{Result, RuntimeError};
use crate::layout::names;

/// The first that has a device wins.
pub(super) const DIRECTORIES: [&str; 2] = ["/var/run/cdi", "/etc/cdi"];
const MAX_FILE_BYTES: u64 = 4 << 20;

/// One file.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    /// `vendor/class`.
    kind: String,
    devices: Vec<Device>,
    /// For a container that has any of the devices.
    #[serde(default)]
    container_edits: Edits,
    #[serde(flatten)]
    other_keys: BTreeMap<String, IgnoredAny>,
}

impl Spec {
    fn unknown_keys(&self) -> Vec<&str> {
        let keys =
            self.other_keys.keys().chain(self.devices.iter().flat_map(|device| device.other_keys.keys()));
        keys.map(String::as_str).filter(|key| !["cdiVersion", "annotations"].contains(key)).collect()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Device {
    name: String,
    container_edits: Edits,
    #[serde(flatten)]
    other_keys: BTreeMap<String, IgnoredAny>,
}

/// The files of all directories, in the order of those.
#[derive(Default)]
struct Specs {
    valid: Vec<(PathBuf, Spec)>,
    errors: Vec<String>,
}

/// The edits for these devices, each named `vendor/class=name`, in the order in which they apply. Blocks.
pub(super) fn resolve(devices: &[String], directories: &[impl AsRef<Path>]) -> Result<Vec<Edits>> {
    if devices.is_empty() {
        return Ok(Vec::new());
    }
    let mut specs = Specs::default();
    directories.iter().try_for_each(|directory| specs.read(directory.as_ref()))?;
    let (mut edits, mut seen_devices, mut seen_files) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for name in devices.iter().filter(|name| seen_devices.insert(*name)) {
        let (path, spec, device) = specs
            .find(name)
            .map_err(|why| RuntimeError::Invalid(format!("unresolvable CDI device {name:?}: {why}")))?;
        if seen_files.insert(path) {
            if let keys @ [_, ..] = spec.unknown_keys().as_slice() {
                tracing::warn!(file = %path.display(), ?keys, "ignoring unknown keys in a CDI file");
            }
            edits.push(spec.container_edits.clone());
        }
        edits.push(device.container_edits.clone());
    }
    Ok(edits)
}

impl Specs {
    fn read(&mut self, directory: &Path) -> Result<()> {
        for name in
            names(directory)?.into_iter().filter(|name| name.ends_with(".json") || name.ends_with(".yaml"))
        {
            let path = directory.join(name);
            match read_spec(&path) {
                Ok(spec) => self.valid.push((path, spec)),
                // Further lines would quote the file.
                Err(error) => self.errors.push(format!(
                    "; {}: {}",
                    path.display(),
                    error.lines().next().unwrap_or_default()
                )),
            }
        }
        Ok(())
    }

    fn find(&self, qualified: &str) -> Result<(&Path, &Spec, &Device), String> {
        let (kind, name) = qualified.split_once('=').ok_or("it is not of the form vendor/class=name")?;
        let mut found = self.valid.iter().filter(|(_, spec)| spec.kind == kind).filter_map(|(path, spec)| {
            Some((path.as_path(), spec, spec.devices.iter().find(|device| device.name == name)?))
        });
        match (found.next(), found.next()) {
            (Some((one, ..)), Some((other, ..))) if one.parent() == other.parent() => {
                Err(format!("both {} and {} have it: remove one", one.display(), other.display()))
            }
            (Some(first), _) => Ok(first),
            (None, _) => {
                Err(format!("no valid file in {} has it{}", DIRECTORIES.join(" or "), self.errors.concat()))
            }
        }
    }
}

fn read_spec(path: &Path) -> Result<Spec, String> {
    if !path.metadata().is_ok_and(|file| file.is_file() && file.len() <= MAX_FILE_BYTES) {
        return Err("not a regular file of at most 4 MiB".to_owned());
    }
    let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
    if path.extension().is_some_and(|extension| extension == "json") {
        serde_json::from_str(&text).map_err(|error| error.to_string())
    } else {
        serde_saphyr::from_str_with_options(&text, litek8s_daemon::yaml::options())
            .map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_misspelt_key_is_found() {
        let device = json!({"name": "0", "containerEdits": {}, "annotations": {}});
        let spec =
            json!({"cdiVersion": "0.6.0", "kind": "a.io/gpu", "devices": [device], "containerEdit": {}});
        assert_eq!(serde_json::from_value::<Spec>(spec).unwrap().unknown_keys(), ["containerEdit"]);
    }

    const STATIC: &str = "---
cdiVersion: 0.6.0
kind: a.io/gpu
containerEdits:
  hooks: [{hookName: createContainer, path: /hook, args: [hook, --link]}]
  mounts: [{hostPath: /driver, containerPath: /opt/, options: [ro, bind]}]
devices:
  - {name: '0', containerEdits: {env: [A=static]}}
  - {name: '1', containerEdits: {env: [B=static], additionalGids: [0, 44]}}
  - {name: '2', containerEdits: {additionalGids: [44]}}
";
    const DYNAMIC: &str =
        r#"{"kind": "a.io/gpu", "devices": [{"name": "0", "containerEdits": {"env": ["A=dynamic"]}}]}"#;

    fn resolve_in(files: &[(&str, &str)], devices: &[&str]) -> Result<Vec<Edits>> {
        let root = tempfile::tempdir().unwrap();
        for (name, content) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        let devices: Vec<String> = devices.iter().map(|name| format!("a.io/gpu={name}")).collect();
        resolve(&devices, &["run", "etc"].map(|name| root.path().join(name)))
    }

    #[test]
    fn a_files_edits_apply_once_and_the_dynamic_directory_wins() {
        let files = [("etc/a.yaml", STATIC), ("run/a.json", DYNAMIC), ("run/damaged.json", "{")];
        let mut config = json!({
            "process": {"env": ["A=pod", "AB=pod"], "user": {"additionalGids": []}},
            "mounts": [{"destination": "/proc"}, {"destination": "/opt"}, {"destination": "/opt/data"}],
        });
        for edits in resolve_in(&files, &["0", "1", "2", "1"]).unwrap() {
            edits.apply(&mut config).unwrap();
        }
        let driver =
            json!({"destination": "/opt", "source": "/driver", "type": "bind", "options": ["ro", "bind"]});
        let expected = json!({
            "process": {"env": ["AB=pod", "A=dynamic", "B=static"], "user": {"additionalGids": [44]}},
            "mounts": [{"destination": "/proc"}, driver, {"destination": "/opt/data"}],
            "hooks": {"createContainer": [{"path": "/hook", "args": ["hook", "--link"]}]},
        });
        assert_eq!(config, expected);
    }

    #[test]
    fn the_error_names_the_file_that_is_at_fault() {
        let error = |files: &[(&str, &str)]| resolve_in(files, &["0"]).unwrap_err().to_string();
        assert!(
            error(&[("etc/a.yaml", STATIC), ("etc/b.json", DYNAMIC)]).ends_with("b.json have it: remove one")
        );
        let unknown = error(&[("etc/a.yaml", &STATIC.replace("mounts", "netDevices"))]);
        assert!(unknown.contains("a.yaml") && unknown.contains("netDevices"), "{unknown}");
    }
}
