//! Parses method and URL into verb, group, resource, name and subresource, by the rules of kube-apiserver's
//! `RequestInfoFactory`.

use http::{Method, Uri};
use litek8s_machinery::selector::FieldSelector;

use super::query::{Query, decode};
use super::{RELAY_PREFIX, SNAPSHOT_PATH};

/// What a request asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestInfo {
    /// Whether the path names a resource (`/api/v1/…`, `/apis/GROUP/VERSION/…`).
    pub is_resource_request: bool,
    /// The decoded path.
    pub path: String,
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`, `proxy`;
    /// for other requests the method in lower case.
    pub verb: String,
    /// `api` or `apis`, without slashes; empty for other requests.
    pub api_prefix: String,
    /// The API group, empty for the core group.
    pub api_group: String,
    /// The API version.
    pub api_version: String,
    /// The namespace; for the Namespace resource itself, the name of the namespace.
    pub namespace: String,
    /// The resource's plural name.
    pub resource: String,
    /// The subresource, empty for the resource itself.
    pub subresource: String,
    /// The object's name. For a list or watch, the name that the field selector requires, if it requires one.
    pub name: String,
    /// The segments of the path from the resource on.
    pub parts: Vec<String>,
    /// The query parameters.
    pub query: Query,
}

/// A path that starts like that of a resource but does not name one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unable to determine kind and namespace from url, {path}")]
pub struct RequestInfoError {
    /// The path.
    pub path: String,
}

impl RequestInfo {
    /// Whether the path is one of these, or below one.
    pub(crate) fn is_under(&self, paths: &[&str]) -> bool {
        let mut rests = paths.iter().filter_map(|path| self.path.strip_prefix(path));
        rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Whether a request for a path that is not a resource only reads.
    pub(crate) fn is_get_or_head(&self) -> bool {
        matches!(self.verb.as_str(), "get" | "head")
    }

    /// Parses method and URL.
    pub fn parse(method: &Method, uri: &Uri) -> Result<Self, RequestInfoError> {
        let path = decode(uri.path(), false);
        let mut info = Self {
            verb: method.as_str().to_ascii_lowercase(),
            query: Query::parse(uri.query()),
            path: path.clone(),
            ..Self::default()
        };
        let trimmed = path.trim_matches('/');
        let all: Vec<&str> = if trimmed.is_empty() { Vec::new() } else { trimmed.split('/').collect() };
        let (prefix, group, version, rest) = match all.as_slice() {
            ["api", version, rest @ ..] if !rest.is_empty() => ("api", "", *version, rest),
            ["apis", group, version, rest @ ..] if !rest.is_empty() => ("apis", *group, *version, rest),
            _ => return Ok(info),
        };
        info.is_resource_request = true;
        info.api_prefix = prefix.to_owned();
        info.api_group = group.to_owned();
        info.api_version = version.to_owned();
        info.verb = verb_of(method).to_owned();
        let mut parts = rest;
        if matches!(parts[0], "watch" | "proxy") {
            let [verb, tail @ ..] = parts else { return Ok(info) };
            if tail.is_empty() {
                return Err(RequestInfoError { path });
            }
            info.verb = (*verb).to_owned();
            parts = tail;
        }
        if let ["namespaces", namespace, tail @ ..] = parts {
            info.namespace = (*namespace).to_owned();
            // `status` and `finalize` belong to the namespace itself; anything else is a resource in it.
            if tail.first().is_some_and(|first| !matches!(*first, "status" | "finalize")) {
                parts = tail;
            }
        }
        info.parts = parts.iter().map(|p| (*p).to_owned()).collect();
        let part = |at: usize| parts.get(at).map_or_else(String::new, |p| (*p).to_owned());
        info.resource = part(0);
        info.name = part(1);
        if info.verb != "proxy" {
            info.subresource = part(2);
        }
        info.settle_collection_verbs();
        Ok(info)
    }

    /// Turns a get without a name into a list or watch, and a delete without a name into a deletecollection.
    fn settle_collection_verbs(&mut self) {
        if !self.name.is_empty() {
            return;
        }
        if self.verb == "get" {
            self.verb = if self.query.flag("watch") { "watch" } else { "list" }.to_owned();
            if let Some(name) = self.query.get("fieldSelector").and_then(exact_name) {
                self.name = name;
            }
        } else if self.verb == "delete" {
            self.verb = "deletecollection".to_owned();
        }
    }

    /// Whether the request may stay open for any time: watches, the streams of pods (also those that another server
    /// relays), and snapshots, whose duration depends on their size.
    pub fn is_long_running(&self) -> bool {
        if !self.is_resource_request {
            return self.path.starts_with(RELAY_PREFIX) || self.path == SNAPSHOT_PATH;
        }
        matches!(self.verb.as_str(), "watch" | "proxy")
            || matches!(self.subresource.as_str(), "attach" | "exec" | "proxy" | "log" | "portforward")
    }

    /// Whether the request changes nothing.
    pub fn is_read_only(&self) -> bool {
        matches!(self.verb.as_str(), "get" | "list" | "watch" | "head" | "options" | "proxy")
    }
}

fn verb_of(method: &Method) -> &'static str {
    match method.as_str() {
        "POST" => "create",
        "GET" | "HEAD" => "get",
        "PUT" => "update",
        "PATCH" => "patch",
        "DELETE" => "delete",
        _ => "",
    }
}

/// The name that `metadata.name=NAME` in a field selector requires, if it can be a path segment.
///
/// Authorization for a single name relies on this, so the selector is parsed exactly as it is applied later.
fn exact_name(selector: &str) -> Option<String> {
    let selector = FieldSelector::parse(selector).ok()?;
    let value = selector.exact("metadata.name")?;
    let usable = !value.is_empty() && !matches!(value, "." | "..") && !value.contains(['/', '%', '\\']);
    usable.then(|| value.to_owned())
}

#[cfg(test)]
mod tests;
