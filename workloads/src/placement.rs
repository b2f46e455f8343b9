//! Evaluates which nodes a pod may run on, by its node selector, required node affinity and tolerations. Pods are not
//! scheduled here.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{self as core, PodSpec, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use litek8s_machinery::object::metadata;
use litek8s_podspec as podspec;
use litek8s_store::Object;
use serde_json::{Map, Value, json};

use crate::read::{list, same, text};

/// The only field that `matchFields` of a node selector supports.
const NAME: &str = "metadata.name";

/// The parts of a Node that placement depends on.
#[derive(Debug, PartialEq)]
pub(crate) struct Node {
    /// The Node with only its name and labels.
    identity: Box<core::Node>,
    /// Without their `timeAdded`.
    taints: Vec<Taint>,
}

impl Node {
    pub(crate) fn new(object: &Object, taints: &[Value]) -> Self {
        let (name, labels) = (Some(object.key.name.to_string()), Some(object.meta.labels.clone()));
        let metadata = ObjectMeta { name, labels, ..ObjectMeta::default() };
        let identity = Box::new(core::Node { metadata, spec: None, status: None });
        Self { identity, taints: taints.iter().map(taint).collect() }
    }

    pub(crate) fn name(&self) -> &str {
        self.identity.metadata.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn label(&self, key: &str) -> Option<&String> {
        self.identity.metadata.labels.as_ref()?.get(key)
    }

    pub(crate) fn taints(&self) -> &[Taint] {
        &self.taints
    }

    /// Whether the node has a taint with one of these effects that the pod does not tolerate.
    pub(crate) fn repels(&self, spec: &PodSpec, effects: &[&str]) -> bool {
        podspec::untolerated(spec, &self.taints, effects).next().is_some()
    }

    /// Whether the node matches a pod's node name, node selector and required node affinity.
    pub(crate) fn is_selected(&self, spec: &PodSpec) -> bool {
        spec.node_name.as_deref().is_none_or(|name| name.is_empty() || name == self.name())
            && podspec::matches_node(spec, &self.identity)
    }
}

/// A taint without its `timeAdded`.
pub(crate) fn taint(value: &Value) -> Taint {
    let field = |name: &str| text(&value[name]).to_owned();
    Taint { key: field("key"), value: Some(field("value")), effect: field("effect"), time_added: None }
}

/// The fields of a pod spec that say where the pod may run. `None` if they cannot be read.
pub(crate) fn constraints(spec: &Value) -> Option<PodSpec> {
    let tolerations: Vec<&Value> = list(&spec["tolerations"]).iter().filter(|it| it.is_object()).collect();
    let fields = json!({
        "nodeName": spec["nodeName"], "nodeSelector": spec["nodeSelector"], "tolerations": tolerations,
        "affinity": {"nodeAffinity": spec["affinity"]["nodeAffinity"]},
    });
    litek8s_codec::decode_value(&fields).ok()
}

/// Adds a toleration of all taints with this key and effect; it replaces an equal one.
pub(crate) fn tolerate(spec: &mut Value, key: &str, effect: &str) {
    let wanted = json!({"key": key, "operator": "Exists", "effect": effect});
    let mut tolerations = list(&spec["tolerations"]).to_vec();
    let same = |toleration: &Value| {
        let fields = ["key", "operator", "effect", "value"];
        fields.iter().all(|field| text(&toleration[*field]) == text(&wanted[*field]))
    };
    match tolerations.iter_mut().find(|toleration| same(toleration)) {
        Some(known) => *known = wanted,
        None => tolerations.push(wanted),
    }
    spec["tolerations"] = Value::Array(tolerations);
}

/// Restricts a pod's required node affinity to one node.
pub(crate) fn pin(spec: &mut Value, node: &str) {
    *required_terms(spec) = json!([{"matchFields": [{"key": NAME, "operator": "In", "values": [node]}]}]);
}

/// Narrows a pod's required node affinity, so that it matches none of these nodes.
pub(crate) fn exclude(spec: &mut Value, nodes: &BTreeSet<&str>) {
    // A requirement on a field takes only one value.
    let excluded = || nodes.iter().map(|node| json!({"key": NAME, "operator": "NotIn", "values": [node]}));
    let terms = required_terms(spec);
    let Some(given) = terms.as_array_mut() else {
        *terms = json!([{"matchFields": excluded().collect::<Value>()}]);
        return;
    };
    // An empty term matches no node, and must not begin to.
    for term in given.iter_mut().filter(|term| !same(term, &Value::Null)) {
        term["matchFields"] = list(&term["matchFields"]).iter().cloned().chain(excluded()).collect();
    }
}

/// The nodes that some term of a pod's affinity excludes by name, as after [`exclude`].
pub(crate) fn excluded(spec: &Value) -> BTreeSet<&str> {
    let required = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let fields = list(&required["nodeSelectorTerms"]).iter().flat_map(|term| list(&term["matchFields"]));
    let excluding = fields.filter(|field| field["key"] == NAME && field["operator"] == "NotIn");
    excluding.flat_map(|field| list(&field["values"])).map(text).collect()
}

fn required_terms(spec: &mut Value) -> &mut Value {
    let node_affinity = metadata::object(metadata::object(spec, "affinity"), "nodeAffinity");
    &mut metadata::object(node_affinity, "requiredDuringSchedulingIgnoredDuringExecution")["nodeSelectorTerms"]
}

/// The node to which [`pin`] has restricted an affinity.
pub(crate) fn pinned(affinity: &Map<String, Value>) -> Option<&str> {
    let required = &affinity.get("nodeAffinity")?["requiredDuringSchedulingIgnoredDuringExecution"];
    let fields = list(&required["nodeSelectorTerms"]).iter().flat_map(|term| list(&term["matchFields"]));
    let mut named = fields.filter(|field| field["key"] == NAME && field["operator"] == "In");
    match list(&named.next()?["values"]) {
        [only] => only.as_str(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(taints: Value) -> Node {
        let metadata = json!({"name": "n1", "labels": {"zone": "a", "cores": "8"}});
        let identity = serde_json::from_value(json!({"metadata": metadata})).unwrap();
        Node { identity, taints: list(&taints).iter().map(taint).collect() }
    }

    fn tolerating(tolerations: &Value) -> PodSpec {
        constraints(&json!({"tolerations": tolerations})).unwrap()
    }

    #[test]
    fn a_node_is_selected_by_labels_and_terms() {
        let node = node(json!([]));
        let affinity = |terms: Value| json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}});
        let label = |key: &str, operator: &str, values: Value| {
            affinity(json!([{"matchExpressions": [{"key": key, "operator": operator, "values": values}]}]))
        };
        let cases = [
            (json!({}), true),
            (json!({"nodeSelector": {"zone": "a"}}), true),
            (json!({"nodeSelector": {"zone": "b"}}), false),
            (affinity(json!([])), false),
            (affinity(json!([{}])), false),
            (label("zone", "In", json!(["a", "b"])), true),
            (label("zone", "NotIn", json!(["a"])), false),
            (label("gpu", "NotIn", json!(["a"])), true),
            (label("gpu", "DoesNotExist", json!([])), true),
            (label("cores", "Gt", json!(["4"])), true),
            (label("cores", "Lt", json!(["4"])), false),
            (affinity(json!([{"matchFields": [{"key": NAME, "operator": "In", "values": ["n1"]}]}])), true),
            (affinity(json!([{"matchFields": [{"key": NAME, "operator": "In", "values": ["n2"]}]}])), false),
        ];
        for (spec, wanted) in cases {
            assert_eq!(node.is_selected(&constraints(&spec).unwrap()), wanted, "{spec}");
        }
    }

    #[test]
    fn taints_repel_what_does_not_tolerate_them() {
        let node = node(json!([{"key": "dedicated", "value": "db", "effect": "NoSchedule"}]));
        let effects = ["NoSchedule", "NoExecute"];
        let cases = [
            (json!([]), true),
            (json!([{"key": "dedicated", "value": "db"}]), false),
            (json!([{"key": "dedicated", "value": "web"}]), true),
            (json!([{"key": "dedicated", "operator": "Exists", "effect": "NoSchedule"}]), false),
            (json!([{"key": "dedicated", "operator": "Exists", "effect": "NoExecute"}]), true),
            (json!([{"operator": "Exists"}]), false),
        ];
        for (tolerations, wanted) in cases {
            assert_eq!(node.repels(&tolerating(&tolerations), &effects), wanted, "{tolerations}");
        }
        assert!(!node.repels(&tolerating(&json!([])), &["NoExecute"]));
    }

    #[test]
    fn excluding_nodes_only_narrows_an_affinity() {
        let zone =
            |zone: &str| json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": [zone]}]});
        for (terms, excluded, wanted) in [
            (Value::Null, "n2", true),
            (Value::Null, "n1", false),
            (json!([zone("b"), zone("a")]), "n2", true),
            (json!([zone("b"), zone("a")]), "n1", false),
            (json!([zone("b"), {}]), "n2", false),
        ] {
            let mut spec = json!({});
            *required_terms(&mut spec) = terms;
            exclude(&mut spec, &["n0", excluded].into());
            assert_eq!(node(json!([])).is_selected(&constraints(&spec).unwrap()), wanted, "{spec}");
        }
    }

    #[test]
    fn a_pinned_pod_names_its_node() {
        let mut spec = json!({"affinity": {"podAffinity": {}}});
        pin(&mut spec, "n7");
        assert_eq!(pinned(spec["affinity"].as_object().unwrap()), Some("n7"));
        assert!(spec["affinity"]["podAffinity"].is_object());
        assert_eq!(pinned(&Map::new()), None);
    }
}
