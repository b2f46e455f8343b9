//! Finds the keys of `registries.yaml` that mean nothing, which are mostly misspelt. Pure.

use serde_json::Value;

/// The paths of all keys. `*` is a registry, or a pattern of `rewrite`.
const KNOWN: &str = "mirrors/*/endpoint mirrors/*/rewrite/* configs/*/auth/username configs/*/auth/password \
    configs/*/auth/auth configs/*/auth/identity_token configs/*/auth/identitytoken configs/*/tls/ca_file \
    configs/*/tls/cert_file configs/*/tls/key_file configs/*/tls/insecure_skip_verify";
const MAX_NAMED: usize = 5;

/// `key a.b` or `keys a.b, c`; `None` if all are known.
pub(super) fn find(text: &str) -> Option<String> {
    let (document, mut found) = (litek8s_daemon::yaml::parse::<Value>(text).ok()??, Vec::new());
    visit(&document, &[], &mut found);
    let noun = if found.len() == 1 { "key" } else { "keys" };
    let more = if found.len() > MAX_NAMED { " and others" } else { "" };
    (!found.is_empty()).then(|| format!("{noun} {}{more}", found[..found.len().min(MAX_NAMED)].join(", ")))
}

fn visit(value: &Value, parent: &[&str], found: &mut Vec<String>) {
    for (key, inner) in value.as_object().into_iter().flatten() {
        let path = [parent, &[key.as_str()]].concat();
        let leads_to = |known: &str| {
            let mut parts = known.split('/');
            path.iter().all(|key| parts.next().is_some_and(|part| part == "*" || part == *key))
        };
        if KNOWN.split_whitespace().any(leads_to) {
            visit(inner, &path, found);
        } else if parent.last() == Some(&"auth") || key.contains([':', ' ', '=']) && inner.is_null() {
            // A missing space or colon makes a password part of a key, and this message goes into a pod's Events.
            found.push(format!("{}.(hidden)", parent.join(".")));
        } else {
            found.push(path.join("."));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_key_is_named_and_a_password_is_not() {
        let known = "mirrors: {a: {endpoint: [b], rewrite: {c: d}}, e: }\nconfigs: {a: {tls: {ca_file: f}, auth: {password: g}}}";
        assert_eq!((find(known), find("")), (None, None));
        assert_eq!(
            find("mirrors: {docker.io: {endpoints: [a]}}").unwrap(),
            "key mirrors.docker.io.endpoints"
        );
        let found = find("mirror: {}\nconfigs: {a: {auth: {hunter2: }, 'password:hunter2': }}").unwrap();
        assert!(
            found.contains("mirror") && found.contains("configs.a.auth.") && !found.contains("hunter2"),
            "{found}"
        );
    }
}
