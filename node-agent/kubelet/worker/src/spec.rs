//! A pod's containers in one list, each with the rules of its role.

use std::borrow::Cow;

use k8s_openapi::api::core::v1::{
    Container, ContainerRestartRule, EphemeralContainer, Pod, PodSpec, ResourceRequirements,
};

/// The default of `terminationGracePeriodSeconds`.
const GRACE_PERIOD: i64 = 30;
/// The action of a restart rule, and the reason in the statuses of the containers that it affects.
const RESTART_ALL: &str = "RestartAllContainers";
pub(crate) const RESTARTING_ALL: &str = "RestartingAllContainers";

/// What a container is to its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Init,
    /// An init container with `restartPolicy: Always`.
    Sidecar,
    Main,
    Ephemeral,
}

/// A container of the spec.
#[derive(Debug)]
pub(crate) struct Member<'a> {
    pub(crate) role: Role,
    pub(crate) spec: Cow<'a, Container>,
    pod: &'a PodSpec,
}

impl Member<'_> {
    pub(crate) fn name(&self) -> &str {
        &self.spec.name
    }

    pub(crate) fn image(&self) -> &str {
        self.spec.image.as_deref().unwrap_or_default()
    }

    /// The resources of its pod as a whole (KEP-2837).
    pub(crate) fn pod_level(&self) -> Option<&ResourceRequirements> {
        self.pod.resources.as_ref()
    }

    /// Whether the restart policy has it run again after this exit code.
    pub(crate) fn restarts_after(&self, code: i32) -> bool {
        let policy = self.spec.restart_policy.as_ref().or(self.pod.restart_policy.as_ref());
        match (self.role, policy.map(String::as_str)) {
            (Role::Sidecar, _) => true,
            (Role::Ephemeral, _) => false,
            (Role::Init, _) if code == 0 => false,
            _ if self.restart_rule_for(code).is_some() => true,
            (_, Some("Never")) => false,
            (_, Some("OnFailure")) => code != 0,
            _ => true,
        }
    }

    pub(crate) fn restarts_all_after(&self, code: i32) -> bool {
        self.restart_rule_for(code).is_some_and(|rule| rule.action == RESTART_ALL)
    }

    pub(crate) fn can_restart_all(&self) -> bool {
        self.spec.restart_policy_rules.iter().flatten().any(|rule| rule.action == RESTART_ALL)
    }

    /// The first rule that matches.
    fn restart_rule_for(&self, code: i32) -> Option<&ContainerRestartRule> {
        self.spec.restart_policy_rules.iter().flatten().find(|rule| {
            rule.exit_codes.as_ref().is_some_and(|codes| {
                let listed = codes.values.iter().flatten().any(|value| *value == code);
                listed == (codes.operator == "In")
            })
        })
    }
}

/// All containers in the order in which they start.
pub(crate) fn members(pod: &Pod) -> Vec<Member<'_>> {
    let Some(pod) = &pod.spec else { return Vec::new() };
    let init = pod.init_containers.iter().flatten().map(|container| {
        let role = if litek8s_podspec::is_sidecar(container) { Role::Sidecar } else { Role::Init };
        Member { role, spec: Cow::Borrowed(container), pod }
    });
    let main = pod.containers.iter().map(|main| Member { role: Role::Main, spec: Cow::Borrowed(main), pod });
    let ephemeral = pod.ephemeral_containers.iter().flatten();
    let ephemeral =
        ephemeral.map(|debug| Member { role: Role::Ephemeral, spec: Cow::Owned(as_container(debug)), pod });
    init.chain(main).chain(ephemeral).collect()
}

/// The init, main or ephemeral container of this name.
pub fn container<'a>(pod: &'a Pod, name: &str) -> Option<Cow<'a, Container>> {
    members(pod).into_iter().find(|member| member.name() == name).map(|member| member.spec)
}

/// The API refuses the fields that are left out here: ports, probes, hooks, resources.
fn as_container(ephemeral: &EphemeralContainer) -> Container {
    let from = ephemeral.clone();
    Container {
        name: from.name,
        image: from.image,
        image_pull_policy: from.image_pull_policy,
        command: from.command,
        args: from.args,
        working_dir: from.working_dir,
        env: from.env,
        env_from: from.env_from,
        volume_mounts: from.volume_mounts,
        volume_devices: from.volume_devices,
        security_context: from.security_context,
        stdin: from.stdin,
        stdin_once: from.stdin_once,
        tty: from.tty,
        termination_message_path: from.termination_message_path,
        termination_message_policy: from.termination_message_policy,
        ..Container::default()
    }
}

/// The seconds that containers have to stop.
pub(crate) fn grace_period(pod: &Pod) -> i64 {
    let of_spec = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
    pod.metadata.deletion_grace_period_seconds.or(of_spec).unwrap_or(GRACE_PERIOD)
}

/// `name_namespace(uid)`, as upstream's messages name a pod.
pub(crate) fn describe(pod: &Pod) -> String {
    let text = |field: &Option<String>| field.clone().unwrap_or_default();
    format!("{}_{}({})", text(&pod.metadata.name), text(&pod.metadata.namespace), text(&pod.metadata.uid))
}
