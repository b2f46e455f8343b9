//! Warnings about objects that are accepted: the rows of `types/warnings.txt`, and environment variables and ports that
//! a pod declares twice. Messages are those of kube-apiserver.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use serde_json::Value;

use crate::field::Path;
use crate::schema::TypeName;
use crate::validate::each_type;

const TABLE: &str = include_str!("types/warnings.txt");

/// The most warnings about one object.
const MOST: usize = 100;

/// The warnings about an object of a built-in type.
pub fn warnings(ty: TypeName, object: &Value) -> Vec<String> {
    let mut told = Vec::new();
    each_type(ty, object, &mut |ty, value, path| {
        for row in rows().get(&ty).into_iter().flatten() {
            told.extend(row.tell(value, path));
        }
        match ty.as_str() {
            "core/v1.Container" | "core/v1.EphemeralContainer" => hidden_variables(value, path, &mut told),
            "core/v1.PodSpec" => repeated_ports(value, path, &mut told),
            _ => {}
        }
        told.len() < MOST
    });
    told
}

/// One row of `types/warnings.txt`.
struct Row {
    fields: Vec<&'static str>,
    key: Option<&'static str>,
    value: Option<&'static str>,
    text: &'static str,
}

fn rows() -> &'static BTreeMap<TypeName, Vec<Row>> {
    static ROWS: OnceLock<BTreeMap<TypeName, Vec<Row>>> = OnceLock::new();
    ROWS.get_or_init(|| {
        let mut rows: BTreeMap<TypeName, Vec<Row>> = BTreeMap::new();
        for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
            let mut words = line.splitn(3, ' ');
            if let (Some(ty), Some(field), Some(text)) =
                (words.next().and_then(TypeName::find), words.next(), words.next())
            {
                rows.entry(ty).or_default().push(Row::of(field, text));
            }
        }
        rows
    })
}

impl Row {
    fn of(field: &'static str, text: &'static str) -> Self {
        let (field, key) = match field.split_once('[') {
            Some((field, key)) => (field, key.strip_suffix(']')),
            None => (field, None),
        };
        let (field, value) = match field.split_once('=') {
            Some((field, value)) => (field, Some(value)),
            None => (field, None),
        };
        Self { fields: field.split('.').collect(), key, value, text }
    }

    fn tell(&self, object: &Value, path: &Path<'_>) -> Option<String> {
        let steps = self.fields.iter().chain(&self.key);
        let found = steps.clone().try_fold(object, |value, name| value.get(*name))?;
        let fits = self.value.is_none_or(|value| found == value);
        if found.is_null() || !fits {
            return None;
        }
        if let Some(alone) = self.text.strip_prefix('!') {
            return Some(alone.to_owned());
        }
        let mut at = path.to_string();
        if at == "<nil>" {
            at.clear();
        }
        for name in &self.fields {
            let dot = if at.is_empty() { "" } else { "." };
            at = format!("{at}{dot}{name}");
        }
        let key = self.key.map_or_else(String::new, |key| format!("[{key}]"));
        Some(format!("{at}{key}: {}", self.text))
    }
}

fn items<'a>(value: &'a Value, name: &str) -> &'a [Value] {
    value.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn text<'a>(value: &'a Value, name: &str) -> &'a str {
    value.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// Warns of an environment variable that is defined twice: the last definition counts, and an apply may drop the first.
/// A last definition that refers to the first, as `$(NAME)`, is fine.
fn hidden_variables(container: &Value, path: &Path<'_>, told: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    let list = path.child("env");
    for (at, variable) in items(container, "env").iter().enumerate() {
        let name = text(variable, "name");
        let builds_on_it = || {
            let (before, value) = (format!("$({name})"), text(variable, "value"));
            value.contains(&before) && value != before && variable.get("valueFrom").is_none()
        };
        if !seen.insert(name) && !builds_on_it() && told.len() < MOST {
            let at = list.index(at);
            told.push(format!(
                "{at}: hides previous definition of {name:?}, which may be dropped when using apply"
            ));
        }
    }
}

/// Warns of a port that two containers declare, or one container twice.
fn repeated_ports(pod: &Value, path: &Path<'_>, told: &mut Vec<String>) {
    let mut seen: BTreeMap<(i64, &str), String> = BTreeMap::new();
    for kind in ["initContainers", "containers"] {
        let containers = path.child(kind);
        for (at, container) in items(pod, kind).iter().enumerate() {
            let container_path = containers.index(at);
            let ports = container_path.child("ports");
            for (at, port) in items(container, "ports").iter().enumerate() {
                // A host port may be declared once for each address of the host.
                if port.get("hostPort").is_some() || told.len() >= MOST {
                    continue;
                }
                let number = port.get("containerPort").and_then(Value::as_i64).unwrap_or_default();
                let here = ports.index(at).to_string();
                match seen.get(&(number, text(port, "protocol"))) {
                    Some(first) => told.push(format!("{here}: duplicate port definition with {first}")),
                    None => drop(seen.insert((number, text(port, "protocol")), here)),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn told(ty: &str, object: Value) -> Vec<String> {
        warnings(TypeName::find(ty).unwrap(), &object)
    }

    #[test]
    fn what_is_deprecated_or_hidden_is_told_with_its_place() {
        let container = json!({"name": "c", "env": [
            {"name": "A", "value": "1"}, {"name": "B", "value": "2"}, {"name": "A", "value": "3"},
            {"name": "B", "value": "$(B):3"},
        ], "ports": [{"containerPort": 80, "protocol": "TCP"}, {"containerPort": 80, "protocol": "UDP"},
            {"containerPort": 80, "protocol": "TCP"}]});
        let pod = json!({"containers": [container], "volumes": [{"name": "v", "gitRepo": {"repository": "r"}}],
            "nodeSelector": {"beta.kubernetes.io/os": "linux"}});
        let mut said = told("apps/v1.Deployment", json!({"spec": {"template": {"spec": pod}}}));
        said.sort();
        assert_eq!(
            said,
            [
                "spec.template.spec.containers[0].env[2]: hides previous definition of \"A\", which may be dropped when using apply",
                "spec.template.spec.containers[0].ports[2]: duplicate port definition with spec.template.spec.containers[0].ports[0]",
                "spec.template.spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use \"kubernetes.io/os\" instead",
                "spec.template.spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
            ]
        );
        let class = json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "nginx"}}});
        assert_eq!(
            told("networking/v1.Ingress", class),
            [
                "annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead"
            ]
        );
        let volume = json!({"spec": {"persistentVolumeReclaimPolicy": "Recycle", "rbd": {}}});
        assert_eq!(told("core/v1.PersistentVolume", volume).len(), 2);
        assert!(
            told("core/v1.PersistentVolume", json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}))
                .is_empty()
        );
    }
}
