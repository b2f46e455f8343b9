//! kubectl's `KIND/NAME`.

use std::convert::Infallible;

/// The kinds that commands take, each with its short name.
pub const KINDS: &[(&str, &str)] = &[
    ("Ingress", "ing"),
    ("Service", "svc"),
    ("Deployment", "deploy"),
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
