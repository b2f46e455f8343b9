//! The audit policy (`audit.k8s.io/v1` Policy): the first rule that matches a request determines how much of it is
//! logged.

use anyhow::Context;
use litek8s_daemon::yaml::{self, null_as_default};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::request::{RequestInfo, UserInfo};

/// How much of a request is logged; each level includes the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub(super) enum Level {
    None,
    /// User, verb, object and response code.
    Metadata,
    /// Also the request body.
    Request,
    /// Also the response body.
    RequestResponse,
}

impl Level {
    /// The level's name in an event.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::None => "None",
            Self::Metadata => "Metadata",
            Self::Request => "Request",
            Self::RequestResponse => "RequestResponse",
        }
    }
}

/// The stages of a request at which events are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum Stage {
    /// The request has been authenticated, but not handled yet.
    RequestReceived,
    /// The response headers of a stream (e.g. a watch) have been sent.
    ResponseStarted,
    /// The complete response has been sent.
    ResponseComplete,
    /// The handler panicked.
    Panic,
}

impl Stage {
    /// The stage's name in an event.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::RequestReceived => "RequestReceived",
            Self::ResponseStarted => "ResponseStarted",
            Self::ResponseComplete => "ResponseComplete",
            Self::Panic => "Panic",
        }
    }
}

/// An `audit.k8s.io/v1` Policy.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Policy {
    #[serde(default, deserialize_with = "null_as_default")]
    api_version: String,
    #[serde(default, deserialize_with = "null_as_default")]
    kind: String,
    #[serde(default, rename = "metadata")]
    _metadata: Option<IgnoredAny>,
    #[serde(default, deserialize_with = "null_as_default")]
    rules: Vec<Rule>,
    #[serde(default, deserialize_with = "null_as_default")]
    omit_stages: Vec<Stage>,
    #[serde(default, deserialize_with = "null_as_default")]
    omit_managed_fields: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    level: Level,
    #[serde(default, deserialize_with = "null_as_default")]
    users: Vec<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    user_groups: Vec<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    verbs: Vec<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    resources: Vec<Resources>,
    #[serde(default, deserialize_with = "null_as_default")]
    namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs", deserialize_with = "null_as_default")]
    non_resource_urls: Vec<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Resources {
    #[serde(default, deserialize_with = "null_as_default")]
    group: String,
    #[serde(default, deserialize_with = "null_as_default")]
    resources: Vec<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    resource_names: Vec<String>,
}

/// The policy's decision for one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Verdict {
    /// How much is logged.
    pub(super) level: Level,
    /// The stages at which no event is written.
    pub(super) omit_stages: Vec<Stage>,
    /// Whether `managedFields` are removed from bodies.
    pub(super) omit_managed_fields: bool,
}

impl Policy {
    /// The default policy: logs every completed request at level `Metadata`.
    pub(super) fn metadata_of_everything() -> Self {
        let text = "apiVersion: audit.k8s.io/v1\nkind: Policy\nomitStages: [RequestReceived]\nrules: [{level: Metadata}]\n";
        Self::parse(text).unwrap_or_default()
    }

    /// Parses a policy in YAML or JSON.
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let policy: Self = yaml::parse(text)?.context("it is empty")?;
        anyhow::ensure!(
            policy.api_version == "audit.k8s.io/v1" && policy.kind == "Policy",
            "expected kind Policy of audit.k8s.io/v1, found {:?} of {:?}",
            policy.kind,
            policy.api_version
        );
        anyhow::ensure!(!policy.rules.is_empty(), "it has no rules");
        for (at, rule) in policy.rules.iter().enumerate() {
            let on_resources = !rule.resources.is_empty() || !rule.namespaces.is_empty();
            anyhow::ensure!(
                !on_resources || rule.non_resource_urls.is_empty(),
                "rules[{at}]: rules cannot apply to both regular resources and non-resource URLs"
            );
        }
        Ok(policy)
    }

    /// The decision for a request; level `None` if no rule matches.
    pub(super) fn judge(&self, user: &UserInfo, info: &RequestInfo) -> Verdict {
        let rule = self.rules.iter().find(|rule| rule.fits(user, info));
        let Some(rule) = rule else {
            return Verdict { level: Level::None, omit_stages: Vec::new(), omit_managed_fields: false };
        };
        let mut level = rule.level;
        // Bodies with credentials are logged only if a rule names their resource explicitly: a catch-all rule should
        // not write Secrets to the log. The responses to joining machines contain keys and are never logged.
        let joining = info.path.starts_with("/v1-litek8s/");
        if joining || (is_secret(info) && !rule.names(&info.resource)) {
            level = level.min(Level::Metadata);
        }
        let omit_stages = self.omit_stages.iter().chain(&rule.omit_stages).copied().collect();
        let omit_managed_fields = rule.omit_managed_fields.unwrap_or(self.omit_managed_fields);
        Verdict { level, omit_stages, omit_managed_fields }
    }
}

impl Rule {
    fn fits(&self, user: &UserInfo, info: &RequestInfo) -> bool {
        if !self.users.is_empty() && !self.users.contains(&user.name) {
            return false;
        }
        if !self.user_groups.is_empty() && !self.user_groups.iter().any(|group| user.in_group(group)) {
            return false;
        }
        if !self.verbs.is_empty() && !self.verbs.contains(&info.verb) {
            return false;
        }
        if !self.resources.is_empty() || !self.namespaces.is_empty() {
            return info.is_resource_request && self.fits_resource(info);
        }
        self.non_resource_urls.is_empty()
            || (!info.is_resource_request && self.non_resource_urls.iter().any(|url| covers(url, &info.path)))
    }

    fn fits_resource(&self, info: &RequestInfo) -> bool {
        if !self.namespaces.is_empty() && !self.namespaces.contains(&info.namespace) {
            return false;
        }
        self.resources.is_empty() || self.resources.iter().any(|resources| resources.fits(info))
    }

    /// Whether the rule names the resource or one of its subresources explicitly.
    fn names(&self, resource: &str) -> bool {
        let base = |name: &String| name.split('/').next() == Some(resource);
        self.resources.iter().any(|resources| resources.resources.iter().any(base))
    }
}

impl Resources {
    fn fits(&self, info: &RequestInfo) -> bool {
        if self.group != info.api_group {
            return false;
        }
        let named = self.resource_names.is_empty() || self.resource_names.contains(&info.name);
        let one = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || (*pattern == info.resource && info.subresource.is_empty()),
            Some((resource, subresource)) => {
                !info.subresource.is_empty()
                    && (resource == "*" || resource == info.resource)
                    && (subresource == "*" || subresource == info.subresource)
            }
        };
        named && (self.resources.is_empty() || self.resources.iter().any(one))
    }
}

/// Whether the request's or response's body contains credentials.
fn is_secret(info: &RequestInfo) -> bool {
    info.is_resource_request
        && matches!(
            (info.api_group.as_str(), info.resource.as_str(), info.subresource.as_str()),
            ("", "secrets", _)
                | ("", "serviceaccounts", "token")
                | ("authentication.k8s.io", "tokenreviews", _)
        )
}

/// Whether a path matches a pattern; a trailing `*` matches any suffix.
fn covers(pattern: &str, path: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == path, |prefix| path.starts_with(prefix))
}
