//! FlowSchemas and PriorityLevelConfigurations.

use super::Checks;
use super::admission::lone_wildcard;
use crate::resource::NameRule;
use crate::validate::{Field, name_errors};

pub(super) const CHECKS: Checks = &[
    ("flow-precedence", precedence),
    ("flow-mandatory", mandatory),
    ("flow-rule", rule),
    ("flow-subject", subject),
    ("flow-verbs", verbs),
    ("flow-resources", resources),
    ("flow-urls", urls),
    ("flow-level", level),
    ("flow-shares", shares),
    ("flow-queuing", queuing),
];

const VERBS: [&str; 9] =
    ["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
const MAX_QUEUES: i64 = 10_000_000;
/// The bits of a flow's hash that shuffle sharding can use.
const HASH_BITS: f64 = 60.0;

fn is_exempt(field: Field) -> bool {
    field.root()["metadata"]["name"] == "exempt"
}

fn is_wildcard(list: Field) -> bool {
    list.list().iter().any(|item| item == "*")
}

/// The server keeps the mandatory objects at their fixed value, so every change leads away from it. Only the shares
/// of the exempt level are free, and it has no other field.
fn mandatory(spec: Field) {
    if let Some(name @ ("exempt" | "catch-all")) = spec.root()["metadata"]["name"].as_str()
        && spec.changed()
        && spec.get("type").str() != "Exempt"
    {
        spec.invalid(format!("spec of '{name}' must equal the fixed value"));
    }
}

fn precedence(precedence: Field) {
    match precedence.int() {
        Some(..=0) => precedence.invalid("must be a positive value"),
        Some(1) if !is_exempt(precedence) => {
            precedence.invalid("only the schema named 'exempt' may have matchingPrecedence 1");
        }
        Some(10_001..) => precedence.invalid("must not be greater than 10000"),
        Some(_) | None => {}
    }
}

fn rule(rule: Field) {
    if rule.get("resourceRules").is_empty() && rule.get("nonResourceRules").is_empty() {
        rule.required("at least one of resourceRules and nonResourceRules has to be non-empty");
    }
}

fn subject(subject: Field) {
    if !subject.get("kind").among(&["Group", "ServiceAccount", "User"]) {
        return;
    }
    for (kind, name) in [("ServiceAccount", "serviceAccount"), ("User", "user"), ("Group", "group")] {
        let field = subject.get(name);
        if subject.get("kind").str() != kind {
            field.forbid(&format!("{name} is forbidden when subject kind is not '{kind}'"));
        } else if !field.is_set() {
            field.required(format!("{name} is required when subject kind is '{kind}'"));
        }
    }
}

fn verbs(verbs: Field) {
    lone_wildcard(verbs, "verbs");
    if !is_wildcard(verbs) && verbs.items().any(|verb| !VERBS.contains(&verb.str())) {
        verbs.not_supported(&VERBS);
    }
}

fn resources(rule: Field) {
    lone_wildcard(rule.get("apiGroups"), "api groups");
    lone_wildcard(rule.get("resources"), "resources");
    let namespaces = rule.get("namespaces");
    lone_wildcard(namespaces, "namespaces");
    if namespaces.is_empty() && !rule.get("clusterScope").is_true() {
        namespaces.required("resource rules that are not cluster scoped must supply at least one namespace");
    }
    if !is_wildcard(namespaces) {
        for namespace in namespaces.items() {
            for detail in name_errors(NameRule::Label, namespace.str(), false) {
                namespace
                    .invalid(format!("each member of this list must be '*' or a DNS-1123 label; {detail}"));
            }
        }
    }
}

fn urls(urls: Field) {
    if is_wildcard(urls) {
        return lone_wildcard(urls, "non-resource URLs");
    }
    for url in urls.items() {
        url.invalid(match url.str() {
            "" => "must not be empty",
            path if !path.starts_with('/') => "must start with slash",
            path if path.contains(' ') => "must not contain white-space",
            path if path.contains("//") => "must not contain double slash",
            path if path.strip_suffix("/*").unwrap_or(path).contains('*') => {
                "wildcard can only do suffix matching"
            }
            _ => continue,
        });
    }
}

fn level(kind: Field) {
    if is_exempt(kind) != (kind.str() == "Exempt") {
        kind.invalid("must be 'Exempt' if and only if `name` is 'exempt'");
    }
    kind.among(&["Exempt", "Limited"]);
}

fn shares(level: Field) {
    let nominal = level.get("nominalConcurrencyShares");
    if nominal.int().is_some_and(|shares| shares < 0) {
        nominal.invalid("must be a non-negative integer");
    }
    level.get("lendablePercent").range(0, 100);
    let borrowed = level.get("borrowingLimitPercent");
    if borrowed.int().is_some_and(|percent| percent < 0) {
        borrowed.invalid("if specified, must be a non-negative integer");
    }
}

fn queuing(queuing: Field) {
    let (queues, hand) = (queuing.get("queues"), queuing.get("handSize"));
    for number in [queuing.get("queueLengthLimit"), queues, hand] {
        if number.int().is_some_and(|number| number < 1) {
            number.invalid("must be positive");
        }
    }
    let (Some(count), Some(size @ 1..)) = (queues.int(), hand.int()) else { return };
    if count > MAX_QUEUES {
        queues.invalid(format!("must not be greater than {MAX_QUEUES}"));
    }
    let bits = ((count as f64).log2() * size as f64).ceil();
    if size > count {
        hand.invalid(format!("should not be greater than queues ({count})"));
    } else if bits > HASH_BITS {
        hand.invalid(format!(
            "required entropy bits of deckSize {count} and handSize {size} should not be greater than {HASH_BITS}"
        ));
    }
}
