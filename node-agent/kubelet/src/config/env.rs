//! The variables that a pod gives a container: those of Services, then `envFrom` in order, then `env` in order.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, EnvFromSource, EnvVarSource, FileKeySelector};

use super::expansion::{MAX_STRING, MAX_TOTAL, expand};
use super::{Subject, Variables, downward, env_file, namespace};
use crate::objects::{Reference, Sources};

/// Reads the file of a `fileKeyRef`; `None` if there is none.
type ReadFile<'a> = &'a dyn Fn(&FileKeySelector) -> Result<Option<Vec<u8>>, String>;

/// The ConfigMaps and Secrets that the variables of `container` come from.
pub(crate) fn references(container: &Container) -> BTreeSet<Reference> {
    let whole = container.env_from.iter().flatten().filter_map(|source| Some(whole_source(source)?.0));
    let keys = container.env.iter().flatten().filter_map(|var| Some(key_source(var.value_from.as_ref()?)?.0));
    whole.chain(keys).collect()
}

/// The sources that would now give a variable another value than it has in `actual`. A removed key is not noticed.
pub(crate) fn outdated(container: &Container, sources: &Sources, actual: &Variables) -> BTreeSet<Reference> {
    let values = |reference: &Reference| Some(sources.answer(reference)?.as_ref()?.variables());
    let mut expected = BTreeMap::new();
    for entry in container.env_from.iter().flatten() {
        let Some((reference, _)) = whole_source(entry) else { continue };
        for (key, value) in values(&reference).unwrap_or_default() {
            let name = format!("{}{key}", entry.prefix.as_deref().unwrap_or_default());
            expected.insert(name, (reference.clone(), value));
        }
    }
    for var in container.env.iter().flatten() {
        expected.remove(&var.name);
        let source = var.value_from.as_ref().and_then(key_source);
        let value = source.and_then(|(reference, key, _)| Some((*values(&reference)?.get(key)?, reference)));
        expected.extend(value.map(|(value, reference)| (var.name.clone(), (reference, value))));
    }
    expected.retain(|name, (_, value)| actual.get(name).map(String::as_bytes) != Some(*value));
    expected.into_values().map(|(reference, _)| reference).collect()
}

fn whole_source(source: &EnvFromSource) -> Option<(Reference, Option<bool>)> {
    let config_map =
        source.config_map_ref.as_ref().map(|one| (Reference::config_map(&one.name), one.optional));
    config_map.or_else(|| source.secret_ref.as_ref().map(|one| (Reference::secret(&one.name), one.optional)))
}

fn key_source(source: &EnvVarSource) -> Option<(Reference, &str, Option<bool>)> {
    match (&source.config_map_key_ref, &source.secret_key_ref) {
        (Some(one), _) => Some((Reference::config_map(&one.name), &one.key, one.optional)),
        (_, Some(one)) => Some((Reference::secret(&one.name), &one.key, one.optional)),
        (None, None) => None,
    }
}

/// The variables of a container, without those of its image.
pub(super) fn variables(
    subject: Subject<'_>,
    sources: &Sources,
    services: &Variables,
    read_file: ReadFile<'_>,
) -> Result<Variables, String> {
    let mut environment = Environment { variables: services.clone(), size: 0 };
    for entry in subject.container.env_from.iter().flatten() {
        let Some((reference, optional)) = whole_source(entry) else { continue };
        let Some(source) = sources.require(&reference, optional)? else { continue };
        for (key, value) in source.variables() {
            environment
                .set(format!("{}{key}", entry.prefix.as_deref().unwrap_or_default()), value.to_vec())?;
        }
    }
    for var in subject.container.env.iter().flatten() {
        let value = match (&var.value_from, var.value.as_deref().unwrap_or_default()) {
            (Some(source), "") => value_from(subject, source, sources, read_file)?,
            (_, text) => {
                let value = expand(text, |name| environment.variables.get(name).map(String::as_str));
                Some(value.ok_or_else(|| too_long(&var.name))?.into_bytes())
            }
        };
        value.map_or(Ok(()), |value| environment.set(var.name.clone(), value))?;
    }
    Ok(environment.variables)
}

/// `None` if the source is optional and has no such key: the variable is then not set.
fn value_from(
    subject: Subject<'_>,
    source: &EnvVarSource,
    sources: &Sources,
    read_file: ReadFile<'_>,
) -> Result<Option<Vec<u8>>, String> {
    let Subject { pod, container, context } = subject;
    if let Some((reference, key, optional)) = key_source(source) {
        let Some(found) = sources.require(&reference, optional)? else { return Ok(None) };
        let value = found.variables().get(key).map(|value| value.to_vec());
        let Reference { kind, name } = reference;
        required(value, optional, || format!("couldn't find key {key} in {kind:?} {}/{name}", namespace(pod)))
    } else if let Some(field) = &source.field_ref {
        Ok(Some(downward::field(pod, context, &field.field_path)?.into_bytes()))
    } else if let Some(resource) = &source.resource_field_ref {
        Ok(Some(downward::resource(pod, context, Some(container), resource)?.into_bytes()))
    } else if let Some(file @ FileKeySelector { key, path, optional, .. }) = &source.file_key_ref {
        let content = read_file(file)?.unwrap_or_default();
        let value = env_file::lookup(&String::from_utf8_lossy(&content), key)
            .map_err(|cause| format!("couldn't parse env file {path:?}: {cause}"))?;
        let missing = || format!("environment variable key {key:?} not found in file {path:?}");
        required(value.map(String::into_bytes), *optional, missing)
    } else {
        Ok(Some(Vec::new()))
    }
}

fn required<T>(
    value: Option<T>,
    optional: Option<bool>,
    missing: impl Fn() -> String,
) -> Result<Option<T>, String> {
    if value.is_none() && optional != Some(true) { Err(missing()) } else { Ok(value) }
}

fn too_long(name: &str) -> String {
    format!("the variable {name} is longer than {} KiB, which Linux refuses", MAX_STRING >> 10)
}

struct Environment {
    variables: Variables,
    size: usize,
}

impl Environment {
    /// Refuses here what a runtime would refuse with the value in its message.
    fn set(&mut self, name: String, value: Vec<u8>) -> Result<(), String> {
        self.size += name.len() + value.len();
        if name.len() + value.len() > MAX_STRING {
            return Err(too_long(&name));
        }
        if self.size > MAX_TOTAL {
            return Err(format!(
                "the variables are larger than {} MiB, which Linux refuses",
                MAX_TOTAL >> 20
            ));
        }
        let Some(value) = String::from_utf8(value).ok().filter(|value| !value.contains('\0')) else {
            return Err(format!(
                "the variable {name} is not UTF-8 text without NUL; mount binary data as a file"
            ));
        };
        self.variables.insert(name, value);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::fixtures::{context, first, pod_with, sources};

    fn resolve(container: Value) -> Result<Vec<String>, String> {
        let (pod, context) = (pod_with(container), context());
        let subject = Subject { pod: &pod, container: first(&pod), context: &context };
        let services = [("DB_HOST".to_owned(), "10.43.0.5".to_owned())].into();
        let found = variables(subject, &sources(), &services, &|_| Ok(Some(b"KEY='from a file'".to_vec())))?;
        Ok(found.iter().map(|(name, value)| format!("{name}={value}")).collect())
    }

    #[test]
    fn later_entries_win_and_see_only_earlier_ones() {
        let env_from = json!([
            {"configMapRef": {"name": "settings"}},
            {"secretRef": {"name": "login"}, "prefix": "p-"},
            {"secretRef": {"name": "absent", "optional": true}},
        ]);
        let env = json!([
            {"name": "c", "value": "$(a);$(b);$(d);$(DB_HOST)"},
            {"name": "a", "value": "$(a)$(a)"},
            {"name": "d", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
            {"name": "e", "valueFrom": {"fileKeyRef": {"volumeName": "v", "path": "p", "key": "KEY"}}},
            {"name": "DB_HOST"},
        ]);
        let expected = [
            "DB_HOST=",
            "a=11",
            "b=$(a)",
            "c=1;$(a);$(d);10.43.0.5",
            "d=10.42.0.2",
            "e=from a file",
            "p-password=hunter2",
        ];
        assert_eq!(resolve(json!({"envFrom": env_from, "env": env})).unwrap(), expected);
    }

    #[test]
    fn a_source_is_outdated_only_by_a_variable_that_it_sets() {
        let outdated = |env: Value, password: &str| {
            let pod = pod_with(json!({"envFrom": [{"secretRef": {"name": "login"}}], "env": env}));
            outdated(first(&pod), &sources(), &[("password".to_owned(), password.to_owned())].into())
        };
        assert!(outdated(json!([]), "hunter2").is_empty());
        assert_eq!(outdated(json!([]), "old"), [Reference::secret("login")].into());
        assert!(outdated(json!([{"name": "password", "value": "old"}]), "old").is_empty());
    }

    #[test]
    fn a_missing_key_is_an_error_unless_it_is_optional() {
        let cases = [
            ("configMapKeyRef", "settings", "couldn't find key dump.bin in ConfigMap ns/settings"),
            ("secretKeyRef", "login", "couldn't find key dump.bin in Secret ns/login"),
            ("secretKeyRef", "absent", r#"secret "absent" not found"#),
        ];
        for (kind, name, message) in cases {
            let with = |optional| {
                let source = json!({kind: {"name": name, "key": "dump.bin", "optional": optional}});
                resolve(json!({"env": [{"name": "X", "valueFrom": source}]}))
            };
            assert_eq!(with(false).unwrap_err(), message);
            assert_eq!(with(true).unwrap(), ["DB_HOST=10.43.0.5"]);
        }
    }

    #[test]
    fn what_linux_would_refuse_is_refused_by_name_and_without_its_value() {
        let binary = resolve(json!({"envFrom": [{"secretRef": {"name": "binary"}}]})).unwrap_err();
        assert!(binary.starts_with("the variable key is not") && !binary.contains("hunter2"), "{binary}");
        assert_eq!(
            resolve(json!({"envFrom": [{"configMapRef": {"name": "large"}}]})),
            Err(too_long("large"))
        );
        let doubling = vec![json!({"name": "X", "value": "$(X)$(X)"}); 60];
        assert_eq!(resolve(json!({"env": doubling})), Err(too_long("X")));
    }
}
