//! Authorization: decides whether a user may do what a request asks for. `system:masters` may do everything; then the
//! node authorizer and RBAC are asked.
//!
//! Roles and bindings are kept in an index, which is updated from the store's events before it is read, so no request
//! scans the store.

mod aggregation;
mod escalation;
mod index;
mod node;
mod rule;

use std::sync::{Arc, PoisonError, RwLock};

use litek8s_machinery::gvk::GroupResource;
use litek8s_machinery::selector::FieldSelector;
use litek8s_machinery::status::Status;
use litek8s_store::{Revision, View};

pub use aggregation::run as aggregate_cluster_roles;
pub use index::{Grant, RoleRef};
pub(crate) use node::graph::{MIRROR, claim_name, first_reference};
pub use node::is_protected as is_protected_node_label;
pub use rule::PolicyRule;

use crate::node_index::NodeIndex;
use crate::request::{MASTERS, RequestInfo, UserInfo};
use index::Index;
use node::graph::Graph;

/// The API group of roles and bindings.
pub const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
/// The number of events that are read from the history at a time while the index catches up.
const CATCH_UP: usize = 1_000;

/// The attributes of a request that authorization decides on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Attributes<'a> {
    /// The verb.
    pub verb: &'a str,
    /// The namespace; empty for cluster-scoped requests.
    pub namespace: &'a str,
    /// The API group; empty for the core group.
    pub group: &'a str,
    /// The plural resource name; empty for non-resource requests.
    pub resource: &'a str,
    /// The subresource; empty for the resource itself.
    pub subresource: &'a str,
    /// The object's name; empty if the request names none.
    pub name: &'a str,
    /// The path of a non-resource request.
    pub path: &'a str,
    /// Whether the request is for a resource and not for a path.
    pub is_resource: bool,
}

impl<'a> From<&'a RequestInfo> for Attributes<'a> {
    fn from(info: &'a RequestInfo) -> Self {
        Self {
            verb: &info.verb,
            namespace: &info.namespace,
            group: &info.api_group,
            resource: &info.resource,
            subresource: &info.subresource,
            name: &info.name,
            path: &info.path,
            is_resource: info.is_resource_request,
        }
    }
}

/// The authorizer's decision, with the reason that a SubjectAccessReview shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Allowed, with the rule or binding that allows it.
    Allow(String),
    /// Allowed by nothing; the reason may be empty.
    Deny(String),
}

impl Decision {
    /// Whether the request is allowed.
    pub fn allowed(&self) -> bool {
        matches!(self, Self::Allow(_))
    }
}

/// The authorizer of this process. Clones share its indexes.
#[derive(Debug, Clone, Default)]
pub struct Authorizer {
    cached: Arc<RwLock<Cached>>,
    /// The pods of each node. Lists by `spec.nodeName` read it too.
    pub(crate) node_index: Arc<NodeIndex>,
}

#[derive(Debug, Default)]
struct Cached {
    /// The revision up to which the index is current; `None` before it is first built.
    revision: Option<Revision>,
    index: Index,
}

impl Authorizer {
    /// Decides whether `user` may do what `wanted` describes, by the roles and bindings of `view`.
    pub fn authorize(&self, user: &UserInfo, wanted: &Attributes<'_>, view: &View) -> Decision {
        self.authorize_with_selector(user, wanted, &FieldSelector::everything(), view)
    }

    /// Like [`Self::authorize`], for a request that is limited to the objects that `fields` selects. A node may list
    /// and watch pods only with a selector for its own name.
    pub fn authorize_with_selector(
        &self,
        user: &UserInfo,
        wanted: &Attributes<'_>,
        fields: &FieldSelector,
        view: &View,
    ) -> Decision {
        if user.in_group(MASTERS) {
            return Decision::Allow(String::new());
        }
        let mut denial = String::new();
        if let Some(name) = user.node_name() {
            match node::authorize(&Graph { node: name, view, index: &self.node_index }, wanted, fields) {
                Decision::Allow(reason) => return Decision::Allow(reason),
                Decision::Deny(reason) => denial = reason,
            }
        }
        let grant = self.with_index(view, |index| index.allows(user, wanted));
        grant.map_or(Decision::Deny(denial), |grant| Decision::Allow(grant.to_string()))
    }

    /// Like [`Self::authorize`], with a denial as an error.
    ///
    /// # Errors
    /// 403 if nothing allows the request.
    pub fn demand(&self, user: &UserInfo, wanted: &Attributes<'_>, view: &View) -> Result<(), Status> {
        match self.authorize(user, wanted, view) {
            Decision::Allow(_) => Ok(()),
            Decision::Deny(reason) => Err(Self::forbidden(user, wanted, &reason)),
        }
    }

    /// The 403 Status for a denied request.
    pub fn forbidden(user: &UserInfo, wanted: &Attributes<'_>, reason: &str) -> Status {
        let mut text = refusal(user, wanted);
        if !reason.is_empty() {
            text = format!("{text}: {reason}");
        }
        if wanted.is_resource {
            Status::forbidden(&GroupResource::new(wanted.group, wanted.resource), wanted.name, text)
        } else {
            Status::forbidden(&GroupResource::new("", ""), "", text)
        }
    }

    /// All RBAC rules that apply to `user` in `namespace`.
    pub fn rules_for(&self, user: &UserInfo, namespace: &str, view: &View) -> Vec<PolicyRule> {
        self.with_index(view, |index| index.rules_for(user, namespace))
    }

    /// Runs `read` on an index that is at least as new as `view`.
    fn with_index<T>(&self, view: &View, read: impl FnOnce(&Index) -> T) -> T {
        let revision = view.revision();
        {
            let cached = self.cached.read().unwrap_or_else(PoisonError::into_inner);
            if cached.revision.is_some_and(|at| at >= revision) {
                return read(&cached.index);
            }
        }
        let mut cached = self.cached.write().unwrap_or_else(PoisonError::into_inner);
        cached.catch_up(view);
        read(&cached.index)
    }
}

impl Cached {
    /// Applies the events since the last update, or rebuilds the index if the history no longer has them.
    fn catch_up(&mut self, view: &View) {
        let target = view.revision();
        while let Some(at) = self.revision {
            if at >= target {
                return;
            }
            let Ok(events) = view.events_after(at, CATCH_UP) else { break };
            let Some(last) = events.last() else {
                self.revision = Some(target);
                return;
            };
            self.revision = Some(last.revision);
            for event in &events {
                self.index.observe(event);
            }
        }
        self.index = Index::build(view);
        self.revision = Some(target);
    }
}

/// The denial in kube-apiserver's words.
fn refusal(user: &UserInfo, wanted: &Attributes<'_>) -> String {
    if !wanted.is_resource {
        return format!("User {:?} cannot {} path {:?}", user.name, wanted.verb, wanted.path);
    }
    let resource = combined(wanted.resource, wanted.subresource);
    let scope = if wanted.namespace.is_empty() {
        "at the cluster scope".to_owned()
    } else {
        format!("in the namespace {:?}", wanted.namespace)
    };
    format!(
        "User {:?} cannot {} resource {:?} in API group {:?} {scope}",
        user.name, wanted.verb, resource, wanted.group
    )
}

fn combined(resource: &str, subresource: &str) -> String {
    if subresource.is_empty() { resource.to_owned() } else { format!("{resource}/{subresource}") }
}

#[cfg(test)]
mod tests;
