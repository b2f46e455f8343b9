//! Decides the checks that admission expressions make with their `authorizer` variable.

use litek8s_cel::authorizer::{self, Check};
use litek8s_store::View;

use crate::authorization::{Attributes, Authorizer, Decision};
use crate::request::{AUTHENTICATED, UserInfo};

/// The server's authorizer, for the user and the state of one request.
pub(super) struct RequestAuthorizer {
    pub(super) authorizer: Authorizer,
    pub(super) view: View,
    pub(super) user: UserInfo,
}

impl authorizer::Authorizer for RequestAuthorizer {
    fn authorize(&self, check: &Check, verb: &str) -> authorizer::Decision {
        let account = check.service_account.as_ref().map(|(namespace, name)| {
            let all = format!("system:serviceaccounts:{namespace}");
            let groups = ["system:serviceaccounts".to_owned(), all, AUTHENTICATED.to_owned()];
            UserInfo::new(format!("system:serviceaccount:{namespace}:{name}"), groups)
        });
        let wanted = match &check.path {
            Some(path) => Attributes { verb, path, ..Attributes::default() },
            None => Attributes {
                verb,
                namespace: &check.namespace,
                group: &check.group,
                resource: &check.resource,
                subresource: &check.subresource,
                name: &check.name,
                path: "",
                is_resource: true,
            },
        };
        match self.authorizer.authorize(account.as_ref().unwrap_or(&self.user), &wanted, &self.view) {
            Decision::Allow(reason) => authorizer::Decision { allowed: true, reason },
            Decision::Deny(reason) => authorizer::Decision { allowed: false, reason },
        }
    }
}
