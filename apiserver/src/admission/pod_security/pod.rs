//! The fields of a pod or a pod template that the Pod Security Standards read. Decoding has removed every `null`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Pod {
    pub(super) metadata: Metadata,
    pub(super) spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) name: String,
    pub(super) annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Spec {
    pub(super) init_containers: Vec<Container>,
    pub(super) containers: Vec<Container>,
    pub(super) ephemeral_containers: Vec<Container>,
    pub(super) security_context: SecurityContext,
    pub(super) volumes: Vec<Volume>,
    pub(super) host_network: bool,
    #[serde(rename = "hostPID")]
    pub(super) host_pid: bool,
    #[serde(rename = "hostIPC")]
    pub(super) host_ipc: bool,
    pub(super) host_users: Option<bool>,
    pub(super) os: Named,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Container {
    pub(super) name: String,
    pub(super) image: String,
    pub(super) security_context: SecurityContext,
    pub(super) ports: Vec<Port>,
    pub(super) liveness_probe: Handler,
    pub(super) readiness_probe: Handler,
    pub(super) startup_probe: Handler,
    pub(super) lifecycle: Lifecycle,
}

/// That of a pod or of a container; each has only some of the fields.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SecurityContext {
    pub(super) allow_privilege_escalation: Option<bool>,
    pub(super) app_armor_profile: Option<Profile>,
    pub(super) capabilities: Capabilities,
    pub(super) privileged: bool,
    pub(super) proc_mount: Option<String>,
    pub(super) run_as_non_root: Option<bool>,
    pub(super) run_as_user: Option<i64>,
    pub(super) se_linux_options: SeLinuxOptions,
    pub(super) seccomp_profile: Option<Profile>,
    pub(super) sysctls: Vec<Named>,
    pub(super) windows_options: WindowsOptions,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Volume {
    pub(super) name: String,
    #[serde(flatten)]
    pub(super) sources: BTreeMap<String, IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Named {
    pub(super) name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Port {
    pub(super) host_port: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Lifecycle {
    pub(super) post_start: Handler,
    pub(super) pre_stop: Handler,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Handler {
    pub(super) http_get: Target,
    pub(super) tcp_socket: Target,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Target {
    pub(super) host: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Profile {
    pub(super) r#type: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Capabilities {
    pub(super) add: Vec<String>,
    pub(super) drop: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct SeLinuxOptions {
    pub(super) user: String,
    pub(super) role: String,
    pub(super) r#type: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct WindowsOptions {
    pub(super) host_process: bool,
}

impl Pod {
    pub(super) fn containers(&self) -> impl Iterator<Item = &Container> {
        self.spec.init_containers.iter().chain(&self.spec.containers).chain(&self.spec.ephemeral_containers)
    }

    /// Whether root in the pod is not root on the node, which the standards take into account since 1.35.
    pub(super) fn has_user_namespace(&self, minor: u32) -> bool {
        minor >= 35 && self.spec.host_users == Some(false)
    }
}

impl Profile {
    /// The type, unless it confines.
    pub(super) fn forbidden_type(&self) -> Option<&str> {
        Some(self.r#type.as_str()).filter(|kind| !matches!(*kind, "RuntimeDefault" | "Localhost"))
    }
}
