//! What a component contributes to the Node's status.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ContainerImage;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// One component's part of the Node's status. What is empty or `None` is left to others.
///
/// Capacity and allocatable stay as they are until some part has either of them or a runtime version, so a restart of
/// the agent does not make them flap. From then on, resources that no part names are removed, except extended ones.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeStatusPart {
    /// `status.capacity`.
    pub capacity: BTreeMap<String, Quantity>,
    /// `status.allocatable`.
    pub allocatable: BTreeMap<String, Quantity>,
    /// Conditions other than `Ready`, which is the agent's own.
    pub conditions: Vec<Condition>,
    /// `status.images`.
    pub images: Option<Vec<ContainerImage>>,
    /// `status.nodeInfo.containerRuntimeVersion`, such as `crun://1.8.1`.
    pub container_runtime_version: Option<String>,
}

/// A Node condition. The writer adds its times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// Such as `DiskPressure`.
    pub type_: String,
    /// Whether it holds.
    pub status: ConditionStatus,
    /// In CamelCase.
    pub reason: String,
    /// For people.
    pub message: String,
}

impl Condition {
    /// A condition; `status` may be a `bool`.
    pub fn new(
        type_: &str,
        status: impl Into<ConditionStatus>,
        reason: &str,
        message: impl Into<String>,
    ) -> Self {
        Self {
            type_: type_.to_owned(),
            status: status.into(),
            reason: reason.to_owned(),
            message: message.into(),
        }
    }
}

/// The status of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConditionStatus {
    /// It holds.
    True,
    /// It does not hold.
    False,
    /// It has not been determined.
    Unknown,
}

impl ConditionStatus {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for ConditionStatus {
    fn from(holds: bool) -> Self {
        if holds { Self::True } else { Self::False }
    }
}
