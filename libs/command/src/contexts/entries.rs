//! The three entries of a context, in a kubeconfig that is kept as JSON so that unknown fields stay. No file is touched.

use anyhow::{Context, bail, ensure};
use serde_json::{Map, Value, json};

/// The lists of a kubeconfig, each with the field that holds an entry's content.
const LISTS: [(&str, &str); 3] = [("clusters", "cluster"), ("users", "user"), ("contexts", "context")];
/// Extension of a kubeconfig's entry: it was added by litek8s, which can replace or remove it.
///
/// kubectl keeps extensions when it rewrites the file.
const MARK: &str = "litek8s.dev/merged";
const CURRENT: &str = "current-context";

/// A cluster and the credentials for it.
pub(crate) struct Entries {
    cluster: Map<String, Value>,
    user: Map<String, Value>,
}

impl Entries {
    /// Those of the current context.
    pub(crate) fn current(config: &Value) -> anyhow::Result<Self> {
        let content = |(list, field): (&str, &str), name: &Value| {
            let entry = name.as_str().and_then(|name| find(config, list, name));
            let content = entry.and_then(|entry| entry[field].as_object()).cloned();
            content.with_context(|| format!("it has no current {field}: is it a server's kubeconfig?"))
        };
        let context = Value::Object(content(LISTS[2], &config[CURRENT])?);
        let (cluster, user) = (content(LISTS[0], &context["cluster"])?, content(LISTS[1], &context["user"])?);
        // A relative path would mean another file beside the other kubeconfig.
        for key in ["certificate-authority", "client-certificate", "client-key", "tokenFile"] {
            let path = cluster.get(key).or_else(|| user.get(key)).and_then(Value::as_str);
            ensure!(
                path.is_none_or(|path| path.starts_with('/')),
                "its `{key}` is a relative path: make it absolute"
            );
        }
        Ok(Self { cluster, user })
    }

    pub(crate) fn server(&self) -> &str {
        self.cluster.get("server").and_then(Value::as_str).unwrap_or_default()
    }

    pub(crate) fn set_server(&mut self, url: String) {
        self.cluster.insert("server".to_owned(), url.into());
    }

    /// Adds or renews the entries `name`. Returns whether the context is the current one.
    pub(crate) fn add_to(&self, config: &mut Value, name: &str, activate: bool) -> anyhow::Result<bool> {
        for (list, field) in LISTS {
            if find(config, list, name).is_some_and(|entry| !is_merged(&entry[field])) {
                bail!("it has a {field} {name} that litek8s did not add: choose another name with --context");
            }
        }
        let mut context = json!({"cluster": name, "user": name});
        if let Some(namespace) =
            find(config, "contexts", name).and_then(|old| old["context"].get("namespace"))
        {
            context["namespace"] = namespace.clone();
        }
        let contents = [self.cluster.clone().into(), self.user.clone().into(), context];
        for ((list, field), mut content) in LISTS.into_iter().zip(contents) {
            content["extensions"] = json!([{"name": MARK, "extension": {"provider": "litek8s"}}]);
            let entry = json!({"name": name, field: content});
            if config[list].is_null() {
                config[list] = json!([]);
            }
            let entries =
                config[list].as_array_mut().with_context(|| format!("its `{list}` is not a list"))?;
            match entries.iter_mut().find(|old| old["name"] == name) {
                Some(old) => *old = entry,
                None => entries.push(entry),
            }
        }
        if activate || config[CURRENT].as_str().unwrap_or_default().is_empty() {
            config[CURRENT] = name.into();
        }
        Ok(config[CURRENT] == name)
    }
}

/// Removes the merged entries `name`. A cluster or user that another context names stays. Returns whether any went.
pub(crate) fn remove_from(config: &mut Value, name: &str) -> bool {
    let before = config.clone();
    for (list, field) in LISTS.into_iter().rev() {
        let is_used = items(config, "contexts").any(|entry| entry["context"][field] == name);
        if let Some(entries) = config.get_mut(list).and_then(Value::as_array_mut).filter(|_| !is_used) {
            entries.retain(|entry| entry["name"] != name || !is_merged(&entry[field]));
        }
    }
    let found = *config != before;
    if found && config[CURRENT] == name && find(config, "contexts", name).is_none() {
        config[CURRENT] = "".into();
    }
    found
}

fn items<'a>(value: &'a Value, list: &str) -> std::slice::Iter<'a, Value> {
    value[list].as_array().map(Vec::as_slice).unwrap_or_default().iter()
}

fn find<'a>(config: &'a Value, list: &str, name: &str) -> Option<&'a Value> {
    items(config, list).find(|entry| entry["name"] == name)
}

pub(crate) fn is_merged(content: &Value) -> bool {
    find(content, "extensions", MARK).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, server: &str) -> Value {
        json!({
            "clusters": [{"name": name, "cluster": {"server": server}}],
            "users": [{"name": name, "user": {"exec": {"command": "login", "unknown": [1]}}}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
            "current-context": name,
        })
    }

    fn home(server: &str) -> Entries {
        Entries::current(&config("admin", server)).unwrap()
    }

    #[test]
    fn a_context_comes_is_renewed_and_goes_without_a_trace() {
        let before = config("work", "https://work");
        let mut config = before.clone();
        assert!(!home("https://one").add_to(&mut config, "home", false).unwrap());
        config["contexts"][1]["context"]["namespace"] = "media".into();
        assert!(home("https://two").add_to(&mut config, "home", true).unwrap());
        assert_eq!(Entries::current(&config).unwrap().server(), "https://two");
        assert_eq!(config["contexts"][1]["context"]["namespace"], "media");
        config[CURRENT] = "work".into();
        assert!(remove_from(&mut config, "home"));
        assert_eq!(config, before);
    }

    #[test]
    fn entries_of_others_are_neither_replaced_nor_removed() {
        let before = config("work", "https://work");
        let mut config = before.clone();
        let error = home("https://one").add_to(&mut config, "work", true).unwrap_err();
        assert!(error.to_string().contains("--context"), "{error}");
        assert!(!remove_from(&mut config, "work"));
        assert_eq!(config, before);
    }

    #[test]
    fn a_cluster_stays_while_another_context_names_it() {
        let mut config = json!({});
        assert!(home("https://one").add_to(&mut config, "home", false).unwrap());
        let guest = json!({"name": "guest", "context": {"cluster": "home", "user": "guest"}});
        config["contexts"].as_array_mut().unwrap().push(guest.clone());
        assert!(remove_from(&mut config, "home"));
        assert_eq!(
            (&config["contexts"], &config["users"], &config[CURRENT]),
            (&json!([guest]), &json!([]), &json!(""))
        );
        assert_eq!(config["clusters"][0]["name"], "home");
    }
}
