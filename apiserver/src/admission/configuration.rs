//! What an operator can configure in admission: the plugins that are off by default, and the file of the kind
//! `AdmissionConfiguration`. Nothing in either is skipped: what this server would not enforce is an error.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use litek8s_daemon::yaml::{self, null_as_default};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

pub(crate) use super::pod_security::Settings as PodSecurity;

pub(crate) const DENY_EXTERNAL_IPS: &str = "DenyServiceExternalIPs";
/// The plugins of kube-apiserver whose work this server always does.
const ALWAYS_ON: &str = "CertificateApproval CertificateSigning CertificateSubjectRestriction DefaultIngressClass \
    DefaultStorageClass DefaultTolerationSeconds LimitRanger MutatingAdmissionPolicy MutatingAdmissionWebhook \
    NamespaceLifecycle NodeRestriction PersistentVolumeClaimResize PodSecurity Priority ResourceQuota RuntimeClass \
    ServiceAccount StorageObjectInUseProtection TaintNodesByCondition ValidatingAdmissionPolicy ValidatingAdmissionWebhook";
const VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.k8s.io/v1alpha1"];
const POD_SECURITY_GROUP: &str = "pod-security.admission.config.k8s.io";
/// The most bytes of Pod Security's settings in JSON. They are stored in one object with the cluster's other settings.
const MAX_POD_SECURITY: usize = 16 << 10;

/// The settings of the built-in plugins.
#[derive(Debug, Default)]
pub(crate) struct Configuration {
    pub(crate) deny_external_ips: bool,
    pub(crate) pod_security: PodSecurity,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AdmissionConfiguration {
    api_version: String,
    kind: String,
    #[serde(default, deserialize_with = "null_as_default")]
    plugins: Vec<Plugin>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Plugin {
    name: String,
    /// Takes precedence over `path`.
    configuration: Option<Map<String, Value>>,
    /// Relative to the directory of the file that names it.
    path: Option<PathBuf>,
}

/// Parses the name of a plugin that is to be enabled.
pub(crate) fn plugin_name(text: &str) -> Result<String, String> {
    let name = text.trim();
    if name.is_empty() || name == DENY_EXTERNAL_IPS || ALWAYS_ON.split(' ').any(|known| known == name) {
        return Ok(name.to_owned());
    }
    Err(format!(
        "litek8s has no such plugin: only {DENY_EXTERNAL_IPS} can be added to those that are always on"
    ))
}

/// The settings of Pod Security in an `AdmissionConfiguration`, as JSON that [`PodSecurity::parse`] accepts.
pub(crate) fn read_pod_security(path: &Path) -> anyhow::Result<String> {
    let AdmissionConfiguration { api_version, kind, mut plugins } = read(path)?;
    ensure!(
        kind == "AdmissionConfiguration" && VERSIONS.contains(&api_version.as_str()),
        "expected the kind AdmissionConfiguration of {}",
        VERSIONS[0]
    );
    for Plugin { name, .. } in &plugins {
        ensure!(name == "PodSecurity", "only the plugin PodSecurity can be configured: remove {name:?}");
    }
    ensure!(plugins.len() <= 1, "it configures PodSecurity more than once");
    let Some(plugin) = plugins.pop() else { return Ok("{}".to_owned()) };
    let mut fields = match plugin.configuration {
        Some(fields) => fields,
        None => {
            let relative = plugin.path.context("PodSecurity needs a `configuration` or a `path`")?;
            let path = path.parent().unwrap_or(path).join(relative);
            read(&path).with_context(|| path.display().to_string())?
        }
    };
    let [kind, api_version] = ["kind", "apiVersion"].map(|field| fields.remove(field).unwrap_or_default());
    let version = api_version.as_str().and_then(|text| text.split_once('/'));
    ensure!(
        kind == "PodSecurityConfiguration"
            && matches!(version, Some((POD_SECURITY_GROUP, "v1" | "v1beta1" | "v1alpha1"))),
        "PodSecurity: expected the kind PodSecurityConfiguration of {POD_SECURITY_GROUP}/v1"
    );
    let mut fields = Value::Object(fields);
    // Servers compare this text.
    fields.sort_all_objects();
    let json = fields.to_string();
    PodSecurity::parse(&json).map_err(anyhow::Error::msg).context("PodSecurity")?;
    ensure!(
        json.len() <= MAX_POD_SECURITY,
        "PodSecurity has more than {MAX_POD_SECURITY} bytes: label namespaces instead of listing them"
    );
    Ok(json)
}

fn read<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    yaml::parse(&litek8s_daemon::text::read(path)?)?.context("the file is empty")
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins:\n- name: PodSecurity\n";
    const SETTINGS: &str = "
    apiVersion: pod-security.admission.config.k8s.io/v1
    kind: PodSecurityConfiguration
    defaults: {enforce: baseline, enforce-version: v1.30, warn: ''}
    exemptions:
      usernames:
      namespaces: [kube-system]
";

    fn read_text(text: &str) -> Result<String, String> {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("levels.yaml"), SETTINGS).unwrap();
        std::fs::write(directory.path().join("admission.yaml"), text).unwrap();
        read_pod_security(&directory.path().join("admission.yaml")).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn the_settings_may_be_in_a_file_of_their_own() {
        let inline = read_text(&format!("{HEAD}  configuration:{SETTINGS}")).unwrap();
        assert_eq!(read_text(&format!("{HEAD}  path: levels.yaml")), Ok(inline));
        assert!(read_text(&format!("{HEAD}  path: absent.yaml")).unwrap_err().contains("absent.yaml"));
    }

    #[test]
    fn a_mistake_is_refused_with_its_place() {
        let (valid, many) = (format!("{HEAD}  configuration:{SETTINGS}"), ["kube-system"; 1200].join(", "));
        for (right, wrong, place) in [
            (valid.as_str(), "", "empty"),
            (SETTINGS, "", "needs a `configuration`"),
            ("kind: Admission", "kind: Authentication", "kind AdmissionConfiguration"),
            ("pod-security.admission", "admission", "kind PodSecurityConfiguration"),
            ("name: PodSecurity", "name: EventRateLimit", "remove \"EventRateLimit\""),
            ("plugins:", "plugins:\n- name: PodSecurity", "more than once"),
            ("defaults", "default", "`default`"),
            ("enforce-version", "enforceVersion", "`enforceVersion`"),
            ("baseline", "Baseline", "defaults.enforce"),
            ("v1.30", "v1.30.1", "defaults.enforce"),
            ("kube-system", "kube-*", "exemptions.namespaces"),
            ("kube-system", many.as_str(), "16384 bytes"),
        ] {
            let error = read_text(&valid.replace(right, wrong)).unwrap_err();
            assert!(error.contains(place), "{place}: {error}");
        }
    }
}
