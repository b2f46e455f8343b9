//! One RBAC rule: which requests it allows, and which other rules it covers, as in kube-apiserver.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Attributes;

/// Matches every value of a list.
const ALL: &str = "*";

/// A rule of a Role or ClusterRole (`rbac.authorization.k8s.io/v1` PolicyRule).
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyRule {
    /// The verbs; `*` matches every verb.
    pub verbs: Vec<String>,
    /// The API groups; `""` is the core group.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    /// The resources: `pods`, `pods/status`, `*/status` or `*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// The object names; empty allows every name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    /// The paths of non-resource requests; a trailing `*` matches any suffix.
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub non_resource_urls: Vec<String>,
}

impl PolicyRule {
    /// Whether the rule allows the request.
    pub fn allows(&self, wanted: &Attributes<'_>) -> bool {
        if !has(&self.verbs, wanted.verb) {
            return false;
        }
        if !wanted.is_resource {
            return self.non_resource_urls.iter().any(|url| path_matches(url, wanted.path));
        }
        has(&self.api_groups, wanted.group)
            && self.resources.iter().any(|r| resource_matches(r, wanted.resource, wanted.subresource))
            && (self.resource_names.is_empty() || self.resource_names.iter().any(|n| n == wanted.name))
    }

    /// The number of [`Self::parts`]. Even a short rule can have billions, so check this before they are built.
    pub(super) fn size(&self) -> usize {
        let names = self.resource_names.len().max(1);
        let resources = self.api_groups.len().saturating_mul(self.resources.len()).saturating_mul(names);
        self.verbs.len().saturating_mul(resources.saturating_add(self.non_resource_urls.len()))
    }

    /// The number of strings in the rule, which bounds the cost of a comparison with it.
    pub(super) fn length(&self) -> usize {
        let lists =
            [&self.verbs, &self.api_groups, &self.resources, &self.resource_names, &self.non_resource_urls];
        lists.iter().map(|list| list.len()).sum()
    }

    /// The rule split into single permissions: one rule for each combination of verb, group, resource and name, or of
    /// verb and path.
    pub(super) fn parts(&self) -> Vec<Self> {
        let mut parts = Vec::new();
        for verb in &self.verbs {
            for group in &self.api_groups {
                for resource in &self.resources {
                    let part = Self {
                        verbs: vec![verb.clone()],
                        api_groups: vec![group.clone()],
                        resources: vec![resource.clone()],
                        ..Self::default()
                    };
                    if self.resource_names.is_empty() {
                        parts.push(part);
                    } else {
                        let named = |n: &String| Self { resource_names: vec![n.clone()], ..part.clone() };
                        parts.extend(self.resource_names.iter().map(named));
                    }
                }
            }
            let paths = self.non_resource_urls.iter();
            parts.extend(paths.map(|url| Self {
                verbs: vec![verb.clone()],
                non_resource_urls: vec![url.clone()],
                ..Self::default()
            }));
        }
        parts
    }

    /// Whether this rule alone allows everything that `part` allows.
    pub(super) fn covers(&self, part: &Self) -> bool {
        let verbs = covers_all(&self.verbs, &part.verbs);
        if !part.non_resource_urls.is_empty() {
            let path = |url: &String| self.non_resource_urls.iter().any(|own| path_covers(own, url));
            return verbs && part.non_resource_urls.iter().all(path);
        }
        let names = self.resource_names.is_empty()
            || (!part.resource_names.is_empty()
                && part.resource_names.iter().all(|name| self.resource_names.contains(name)));
        verbs
            && names
            && covers_all(&self.api_groups, &part.api_groups)
            && part.resources.iter().all(|r| self.resources.iter().any(|own| resource_covers(own, r)))
    }
}

fn has(list: &[String], wanted: &str) -> bool {
    list.iter().any(|item| item == ALL || item == wanted)
}

fn covers_all(own: &[String], wanted: &[String]) -> bool {
    own.iter().any(|item| item == ALL) || wanted.iter().all(|item| own.contains(item))
}

/// Whether a rule's resource matches. `*/status` matches the subresource of every resource; RBAC has no `pods/*`.
///
/// The rule is compared with the joined name, so an access review may also ask for the resource `pods/status`.
fn resource_matches(rule: &str, resource: &str, subresource: &str) -> bool {
    if rule == ALL {
        return true;
    }
    if subresource.is_empty() {
        return rule == resource;
    }
    let parent = rule.strip_suffix(subresource).and_then(|rest| rest.strip_suffix('/'));
    parent.is_some_and(|parent| parent == ALL || parent == resource)
}

fn resource_covers(own: &str, wanted: &str) -> bool {
    let any_with_subresource = |(own, own_sub): (&str, &str)| {
        own == ALL && wanted.split_once('/').is_some_and(|(_, sub)| sub == own_sub)
    };
    own == ALL || own == wanted || own.split_once('/').is_some_and(any_with_subresource)
}

fn path_matches(rule: &str, path: &str) -> bool {
    rule == ALL || rule == path || rule.strip_suffix(ALL).is_some_and(|prefix| path.starts_with(prefix))
}

fn path_covers(own: &str, wanted: &str) -> bool {
    path_matches(own, wanted)
}

/// The format in which a denied escalation lists the missing permissions.
impl fmt::Display for PolicyRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = [
            ("APIGroups", &self.api_groups),
            ("Resources", &self.resources),
            ("ResourceNames", &self.resource_names),
            ("NonResourceURLs", &self.non_resource_urls),
            ("Verbs", &self.verbs),
        ];
        let shown: Vec<String> = fields
            .iter()
            .filter(|(_, values)| !values.is_empty())
            .map(|(name, values)| {
                let values: Vec<String> = values.iter().map(|value| format!("{value:?}")).collect();
                format!("{name}:[{}]", values.join(" "))
            })
            .collect();
        write!(f, "{{{}}}", shown.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(verbs: &[&str], groups: &[&str], resources: &[&str], names: &[&str]) -> PolicyRule {
        let own = |list: &[&str]| list.iter().map(|s| (*s).to_owned()).collect();
        PolicyRule {
            verbs: own(verbs),
            api_groups: own(groups),
            resources: own(resources),
            resource_names: own(names),
            non_resource_urls: vec![],
        }
    }

    fn paths(verbs: &[&str], urls: &[&str]) -> PolicyRule {
        let own = |list: &[&str]| list.iter().map(|s| (*s).to_owned()).collect();
        PolicyRule { verbs: own(verbs), non_resource_urls: own(urls), ..PolicyRule::default() }
    }

    fn ask<'a>(verb: &'a str, group: &'a str, resource: &'a str, name: &'a str) -> Attributes<'a> {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        Attributes { verb, group, resource, subresource, name, is_resource: true, ..Attributes::default() }
    }

    #[test]
    fn resources_and_subresources_match_as_upstream() {
        #[rustfmt::skip]
        let table = [
            ("*", "pods", true), ("*", "pods/status", true), ("pods", "pods", true), ("pods", "pods/status", false),
            ("pods/status", "pods/status", true), ("pods/status", "pods", false), ("*/status", "pods/status", true),
            ("*/status", "pods", false), ("*/scale", "pods/status", false), ("pods/*", "pods/status", false),
        ];
        for (own, wanted, expected) in table {
            let rule = rule(&["get"], &[""], &[own], &[]);
            assert_eq!(rule.allows(&ask("get", "", wanted, "")), expected, "{own} for {wanted}");
        }
    }

    #[test]
    fn a_review_may_name_the_subresource_in_its_resource() {
        let joined = Attributes { resource: "pods/status", ..ask("get", "", "pods", "") };
        let allows = |own| rule(&["get"], &[""], &[own], &[]).allows(&joined);
        assert_eq!(["pods/status", "*"].map(allows), [true; 2]);
        assert_eq!(["pods", "pods/log", "*/status"].map(allows), [false; 3]);
    }

    #[test]
    fn verbs_groups_and_names_all_have_to_match() {
        let narrow = rule(&["get", "list"], &["apps"], &["deployments"], &["web"]);
        assert!(narrow.allows(&ask("get", "apps", "deployments", "web")));
        assert!(!narrow.allows(&ask("get", "apps", "deployments", "")));
        assert!(!narrow.allows(&ask("get", "apps", "deployments", "db")));
        assert!(!narrow.allows(&ask("delete", "apps", "deployments", "web")));
        assert!(!narrow.allows(&ask("get", "", "deployments", "web")));
        assert!(rule(&["*"], &["*"], &["*"], &[]).allows(&ask("create", "x.dev", "things", "a")));
    }

    #[test]
    fn paths_match_whole_or_by_a_star_at_the_end() {
        let ask = |path| Attributes { verb: "get", path, ..Attributes::default() };
        assert!(paths(&["get"], &["/healthz"]).allows(&ask("/healthz")));
        assert!(!paths(&["get"], &["/healthz"]).allows(&ask("/healthz/ping")));
        assert!(paths(&["get"], &["/healthz/*"]).allows(&ask("/healthz/ping")));
        assert!(paths(&["*"], &["*"]).allows(&ask("/")));
        assert!(!paths(&["get"], &["/api"]).allows(&super::super::Attributes {
            verb: "get",
            is_resource: true,
            ..ask("/api")
        }));
    }

    #[test]
    fn a_rule_covers_what_it_allows() {
        let own = rule(&["get", "list"], &["", "apps"], &["pods", "*/status"], &[]);
        assert!(own.covers(&rule(&["get"], &[""], &["pods"], &[])));
        assert!(own.covers(&rule(&["get"], &["apps"], &["deployments/status"], &["a"])));
        assert!(!own.covers(&rule(&["get"], &[""], &["*"], &[])));
        assert!(!own.covers(&rule(&["*"], &[""], &["pods"], &[])));
        let named = rule(&["get"], &[""], &["pods"], &["a", "b"]);
        assert!(named.covers(&rule(&["get"], &[""], &["pods"], &["a"])));
        assert!(!named.covers(&rule(&["get"], &[""], &["pods"], &[])));
        assert!(paths(&["get"], &["/a/*"]).covers(&paths(&["get"], &["/a/b/*"])));
        assert!(!paths(&["get"], &["/a/b"]).covers(&paths(&["get"], &["/a/*"])));
    }

    #[test]
    fn parts_are_single_permissions() {
        let parts = rule(&["get", "list"], &["", "apps"], &["pods"], &["a", "b"]).parts();
        assert_eq!(parts.len(), 8);
        assert_eq!(
            parts[0].to_string(),
            r#"{APIGroups:[""], Resources:["pods"], ResourceNames:["a"], Verbs:["get"]}"#
        );
    }
}
