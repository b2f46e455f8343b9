//! Checks of built-in types that need code, most of which look at more than one field.

mod container;
mod naming;
mod network;
mod pod;
mod relation;
mod update;
mod volume;
mod workload;

use serde_json::Value;

use crate::field::{FieldError, Path};

/// A check that the table refers to by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// `spec.selector` selects the labels of `spec.template`.
    SelectorMatchesTemplate,
    /// The map and the expressions of a label selector are well-formed.
    Selector,
    /// The pod template of a workload has the restart policy `Always`.
    RestartsAlways,
    /// The name of a port, or the number of a target port.
    PortNameOrNumber,
    /// The name of an environment variable.
    EnvironmentName,
    /// Every mount names a volume of the pod.
    MountsHaveVolumes,
    /// The names of all containers of a pod are valid and unique, whatever kind of container they are.
    ContainerNames,
    /// Every port has a name if there are several.
    PortsNamed,
    /// Quantities are valid and not negative.
    Quantities,
    /// The keys of a ConfigMap or Secret.
    DataKeys,
    /// ServiceAccounts in a ClusterRoleBinding have a namespace.
    AccountNamespaces,
    /// A role reference names a kind of role that the binding may refer to.
    RoleRef,
    /// A CustomResourceDefinition is named `plural.group`.
    DefinitionName,
    /// An APIService is named `version.group`.
    ServiceName,
    /// An IP block and its exceptions are valid.
    IpBlock,
    /// The address of an endpoint is valid.
    Address,
    /// An address range in CIDR notation.
    Cidr,
    /// The cluster IP cannot change once it is set.
    ClusterIp,
    /// The addresses of an EndpointSlice have its address type.
    SliceAddresses,
    /// The host of an Ingress is a DNS name, which may begin with a wildcard label.
    IngressHost,
    /// The path of an Ingress begins with a slash.
    AbsolutePath,
    /// The port of an Ingress backend has either a name or a number.
    BackendPort,
    /// A number that is not negative, or a percentage.
    IntOrPercent,
    /// A path with a domain, as `example.com/name`.
    DomainPath,
    /// An event is in the namespace of the object that it is about.
    EventNamespace,
    /// The ranges of a ServiceCIDR: at most one for each IP family.
    ServiceCidrs,
    /// An environment variable has a value or exactly one source.
    EnvironmentValue,
    /// Each item of `envFrom` has exactly one source.
    EnvironmentSources,
    /// No request exceeds its limit.
    RequestsWithinLimits,
    /// Only a rolling update has bounds, and they let it make progress.
    DeploymentStrategy,
    /// A DNS name, which may end with a dot.
    ExternalName,
    /// The permission bits of a file.
    FileMode,
    /// Only a rolling update has a partition.
    StatefulSetStrategy,
    /// A DaemonSet is updated either in place or with a surge.
    DaemonSetBounds,
    /// A PodDisruptionBudget has at most one bound.
    BudgetBound,
    /// The minimum of an autoscaler does not exceed its maximum.
    ReplicaBounds,
    /// A Node keeps its pod networks and provider ID once it has them.
    NodeUpdate,
    /// A StatefulSet keeps what gives its pods their identity.
    StatefulSetUpdate,
    /// A PersistentVolumeClaim keeps what selects its volume.
    ClaimUpdate,
    /// A PersistentVolume keeps its source and mode.
    VolumeUpdate,
    /// A StorageClass keeps its parameters and reclaim policy.
    StorageClassUpdate,
    /// No component of a path is `..`.
    NoBacksteps,
    /// A path is relative and has no `..`.
    RelativePath,
    /// A file of a projected volume stays in it and has no reserved name.
    ProjectedPath,
    /// The sources of a projected volume write different files.
    Projections,
    /// A projected token has a lifetime that can be issued.
    TokenLifetime,
    /// The options of mounts fit each other and their container.
    MountOptions,
    /// A container that may not gain privileges does not start with them.
    SecurityContext,
    /// The names of a container's resources are known.
    ContainerResources,
    /// Of the init containers, only sidecars have probes and hooks.
    InitContainer,
    /// Ephemeral containers ask for nothing that the pod would have to reserve.
    EphemeralContainers,
    /// The downward API offers the field as a variable.
    VariableField,
    /// The downward API offers the field as a file.
    FileField,
    /// A container's image has no white space around it.
    TrimmedImage,
    /// A pod's host ports, namespaces and name servers fit each other.
    PodSpec,
    /// The name of a sysctl.
    SysctlName,
    /// A single word of resolv.conf.
    ResolverWord,
    /// A toleration's operator and effect fit its other fields.
    Toleration,
    /// A requirement for nodes has as many values as its operator takes.
    NodeRequirement,
    /// An endpoint does not lead to the node itself or its link.
    EndpointAddress,
}

impl Check {
    pub(super) fn find(name: &str) -> Option<Self> {
        Some(match name {
            "selector-matches-template" => Self::SelectorMatchesTemplate,
            "selector" => Self::Selector,
            "restarts-always" => Self::RestartsAlways,
            "port" => Self::PortNameOrNumber,
            "environment-name" => Self::EnvironmentName,
            "mounts" => Self::MountsHaveVolumes,
            "container-names" => Self::ContainerNames,
            "ports-named" => Self::PortsNamed,
            "quantities" => Self::Quantities,
            "data-keys" => Self::DataKeys,
            "account-namespaces" => Self::AccountNamespaces,
            "role-ref" => Self::RoleRef,
            "definition-name" => Self::DefinitionName,
            "service-name" => Self::ServiceName,
            "ip-block" => Self::IpBlock,
            "address" => Self::Address,
            "cidr" => Self::Cidr,
            "cluster-ip" => Self::ClusterIp,
            "service-cidrs" => Self::ServiceCidrs,
            "slice-addresses" => Self::SliceAddresses,
            "ingress-host" => Self::IngressHost,
            "absolute-path" => Self::AbsolutePath,
            "backend-port" => Self::BackendPort,
            "int-or-percent" => Self::IntOrPercent,
            "domain-path" => Self::DomainPath,
            "event-namespace" => Self::EventNamespace,
            "environment-value" => Self::EnvironmentValue,
            "environment-sources" => Self::EnvironmentSources,
            "requests-within-limits" => Self::RequestsWithinLimits,
            "deployment-strategy" => Self::DeploymentStrategy,
            "external-name" => Self::ExternalName,
            "file-mode" => Self::FileMode,
            "stateful-set-strategy" => Self::StatefulSetStrategy,
            "daemon-set-bounds" => Self::DaemonSetBounds,
            "budget-bound" => Self::BudgetBound,
            "replica-bounds" => Self::ReplicaBounds,
            "node-update" => Self::NodeUpdate,
            "stateful-set-update" => Self::StatefulSetUpdate,
            "claim-update" => Self::ClaimUpdate,
            "volume-update" => Self::VolumeUpdate,
            "storage-class-update" => Self::StorageClassUpdate,
            "no-backsteps" => Self::NoBacksteps,
            "relative-path" => Self::RelativePath,
            "projected-path" => Self::ProjectedPath,
            "projections" => Self::Projections,
            "token-lifetime" => Self::TokenLifetime,
            "mount-options" => Self::MountOptions,
            "security-context" => Self::SecurityContext,
            "container-resources" => Self::ContainerResources,
            "init-container" => Self::InitContainer,
            "ephemeral-containers" => Self::EphemeralContainers,
            "variable-field" => Self::VariableField,
            "file-field" => Self::FileField,
            "trimmed-image" => Self::TrimmedImage,
            "pod-spec" => Self::PodSpec,
            "sysctl-name" => Self::SysctlName,
            "resolver-word" => Self::ResolverWord,
            "toleration" => Self::Toleration,
            "node-requirement" => Self::NodeRequirement,
            "endpoint-address" => Self::EndpointAddress,
            _ => return None,
        })
    }

    pub(super) fn run(
        self,
        value: Option<&Value>,
        before: Option<&Value>,
        object: &Value,
        path: &Path<'_>,
        errors: &mut Vec<FieldError>,
    ) {
        let Some(value) = value else { return };
        match self {
            Self::SelectorMatchesTemplate => workload::selects_template(value, path, errors),
            Self::Selector => workload::selector(value, path, errors),
            Self::RestartsAlways => {
                if value.as_str().is_some_and(|policy| policy != "Always") {
                    errors.push(FieldError::not_supported(path, value.clone(), ["Always"]));
                }
            }
            Self::PortNameOrNumber => network::port(value, path, errors),
            Self::EnvironmentName => workload::environment_name(value, path, errors),
            Self::MountsHaveVolumes => workload::mounts(value, object, path, errors),
            Self::ContainerNames => workload::container_names(value, path, errors),
            Self::PortsNamed => network::ports_named(value, path, errors),
            Self::Quantities => workload::quantities(value, path, errors),
            Self::DataKeys => naming::data_keys(value, path, errors),
            Self::AccountNamespaces => naming::account_namespaces(value, path, errors),
            Self::RoleRef => naming::role_ref(value, object, path, errors),
            Self::DefinitionName => naming::definition_name(value, path, errors),
            Self::ServiceName => naming::service_name(value, path, errors),
            Self::IpBlock => network::ip_block(value, path, errors),
            Self::Address => {
                let text = value.as_str().unwrap_or("");
                if object.get("addressType").is_none() && text.parse::<std::net::IpAddr>().is_err() {
                    errors.push(FieldError::invalid(path, text, network::IP));
                }
            }
            Self::Cidr => {
                let text = value.as_str().unwrap_or("");
                if !super::format::matches("cidr", text) {
                    errors.push(FieldError::invalid(path, text, network::CIDR));
                }
            }
            Self::ServiceCidrs => network::service_cidrs(value, path, errors),
            Self::SliceAddresses => network::slice_addresses(value, path, errors),
            Self::IngressHost => network::ingress_host(value, path, errors),
            Self::AbsolutePath => network::absolute_path(value, object, path, errors),
            Self::BackendPort => network::backend_port(value, path, errors),
            Self::IntOrPercent => workload::int_or_percent(value, path, errors),
            Self::DomainPath => naming::domain_path(value, path, errors),
            Self::EventNamespace => naming::event_namespace(value, path, errors),
            Self::EnvironmentValue => relation::environment_value(value, path, errors),
            Self::EnvironmentSources => relation::environment_sources(value, path, errors),
            Self::RequestsWithinLimits => relation::requests_within_limits(value, path, errors),
            Self::DeploymentStrategy => relation::deployment_strategy(value, path, errors),
            Self::ExternalName => network::external_name(value, path, errors),
            Self::FileMode => workload::file_mode(value, path, errors),
            Self::StatefulSetStrategy => relation::stateful_set_strategy(value, path, errors),
            Self::DaemonSetBounds => relation::daemon_set_bounds(value, path, errors),
            Self::BudgetBound => relation::budget_bound(value, path, errors),
            Self::ReplicaBounds => relation::replica_bounds(value, path, errors),
            Self::NodeUpdate => update::node(value, before, path, errors),
            Self::StatefulSetUpdate => update::stateful_set(value, before, path, errors),
            Self::ClaimUpdate => update::claim(value, before, path, errors),
            Self::VolumeUpdate => update::volume(value, before, path, errors),
            Self::StorageClassUpdate => update::storage_class(value, before, path, errors),
            Self::NoBacksteps => volume::no_backsteps(value, path, errors),
            Self::RelativePath => volume::relative_path(value, path, errors),
            Self::ProjectedPath => volume::projected_path(value, path, errors),
            Self::Projections => volume::projections(value, path, errors),
            Self::TokenLifetime => volume::token_lifetime(value, path, errors),
            Self::MountOptions => volume::mounts(value, object, path, errors),
            Self::SecurityContext => container::security_context(value, path, errors),
            Self::ContainerResources => container::resources(value, path, errors),
            Self::InitContainer => container::init_container(value, path, errors),
            Self::EphemeralContainers => container::ephemeral_containers(value, object, path, errors),
            Self::VariableField => container::variable_field(value, path, errors),
            Self::FileField => container::file_field(value, path, errors),
            Self::TrimmedImage => container::trimmed_image(value, path, errors),
            Self::PodSpec => pod::spec(value, path, errors),
            Self::SysctlName => pod::sysctl_name(value, path, errors),
            Self::ResolverWord => pod::resolver_word(value, path, errors),
            Self::Toleration => pod::toleration(value, path, errors),
            Self::NodeRequirement => pod::node_requirement(value, path, errors),
            Self::EndpointAddress => network::endpoint_address(value, path, errors),
            Self::ClusterIp => {
                let was = before.and_then(Value::as_str).unwrap_or("");
                let kind = object.get("spec").and_then(|spec| spec.get("type")).and_then(Value::as_str);
                if !was.is_empty() && kind != Some("ExternalName") && Some(was) != value.as_str() {
                    errors.push(FieldError::invalid(path, value.clone(), super::meta::IMMUTABLE));
                }
            }
        }
    }
}
