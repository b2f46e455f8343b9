//! The one setting that Longhorn needs here. Pure.

use k8s_openapi::api::core::v1::Container;
use serde_json::Value;

use crate::json::text;
use crate::report::{Judgement, Verdict};

pub(crate) const ADVICE: &str = "set csi.kubeletRootDir=/var/lib/kubelet in Longhorn's chart, or KUBELET_ROOT_DIR in its driver \
 deployer: otherwise Longhorn looks for a process named kubelet, finds none, and does not install \
 its driver";

pub(crate) fn of_container(container: &Container) -> Option<Judgement> {
    litek8s_doctor::longhorn_lacks_root(container).then(|| (Verdict::Edit, ADVICE.to_owned()))
}

/// For a chart that could not be rendered. `chart` is a name, or a path that ends in one.
pub(crate) fn lacks_root(chart: &str, values: &Value) -> bool {
    chart.rsplit('/').next() == Some("longhorn") && text(&values["csi"]["kubeletRootDir"]).is_none()
}

/// The advice when some of its values were not read, and may have the setting.
pub(crate) fn unless_set() -> Judgement {
    (Verdict::Note, format!("unless the values that could not be read already do so, {ADVICE}"))
}
