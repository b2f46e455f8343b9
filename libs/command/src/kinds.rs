//! kubectl's `KIND/NAME`.

use std::convert::Infallible;

/// The longest DNS subdomain (RFC 1123).
const MAX_NAME: usize = 253;
/// The kinds that commands take, each with its short name.
pub const KINDS: &[(&str, &str)] = &[
    ("Ingress", "ing"),
    ("Service", "svc"),
    ("Deployment", "deploy"),
    ("ReplicaSet", "rs"),
    ("StatefulSet", "sts"),
    ("DaemonSet", "ds"),
    ("CronJob", "cj"),
    ("Job", "job"),
    ("Pod", "po"),
    ("PersistentVolumeClaim", "pvc"),
    ("Node", "no"),
    ("VipNetwork", "vipnet"),
    ("VipGateway", "vipgw"),
    ("BgpPeer", "vipbgp"),
    ("MeshPeer", "peer"),
];

/// The kind and the rest of `deploy/web`, `Deployment/web` or `deployments.apps/web`.
pub fn split_kind(text: &str) -> Option<(&'static str, &str)> {
    let (word, rest) = text.split_once('/')?;
    let word = word.split('.').next()?.to_lowercase();
    let (kind, _) = KINDS.iter().find(|(kind, short)| {
        word == *short || matches!(word.strip_prefix(kind.to_lowercase().as_str()), Some("" | "s" | "es"))
    })?;
    Some((*kind, rest))
}

/// The parser of an argument that is `NAME` or `KIND/NAME`, for a kind without namespaces.
pub fn name_of(kind: &'static str) -> impl Fn(&str) -> Result<String, Infallible> + Clone {
    move |text: &str| {
        Ok(split_kind(text).filter(|(found, _)| *found == kind).map_or(text, |(_, name)| name).to_owned())
    }
}

/// Whether `text` is a DNS subdomain, and so one segment of a path.
pub fn is_name(text: &str) -> bool {
    let alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    text.len() <= MAX_NAME
        && text.starts_with(alphanumeric)
        && text.chars().all(|c| alphanumeric(c) || matches!(c, '-' | '.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_leave_its_segment() {
        assert!(is_name("web-0") && is_name("a.b"));
        for text in ["", ".", "..", "a/exec", "a?x", "a#", "a%2f", "A", "ü", "a".repeat(254).as_str()] {
            assert!(!is_name(text), "{text}");
        }
    }
}
