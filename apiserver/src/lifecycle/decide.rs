//! Maps each kind of subject to the function that decides on it.

use ipnet::IpNet;
use jiff::Timestamp;
use litek8s_store::{Command, View};

use super::subject::Subject;
use super::{address, definition, edit, garbage, namespace, namespace_defaults, service_cidr};
use crate::api::registry::Table;
use crate::backends::Contents;

/// The facts on which a decision is based.
pub(super) struct Facts<'a> {
    pub(super) view: &'a View,
    pub(super) table: &'a Table,
    /// The cluster's CA certificate, in PEM.
    pub(super) ca: &'a str,
    /// The Service CIDRs from the command line, which exist independently of ServiceCIDR objects.
    pub(super) service_cidrs: &'a [IpNet],
    pub(super) now: Timestamp,
    /// What aggregated API servers still have in terminating namespaces; `None` when there are no such servers.
    pub(super) aggregated: Option<&'a Contents>,
}

/// The commands that a subject needs now. Applying them changes the subject, so the same commands are not decided
/// again.
pub(super) fn decide(facts: &Facts<'_>, subject: &Subject) -> Vec<Command> {
    match subject {
        Subject::Object(key) => garbage::decide(facts, key),
        Subject::Namespace(name) => {
            let mut commands = namespace::decide(facts, name);
            commands.extend(namespace_defaults::decide(facts, name));
            commands
        }
        Subject::Definition(name) => definition::decide(facts, name),
        Subject::ServiceCidr(name) => service_cidr::decide(facts, name),
        Subject::Address(ip) => address::decide(facts, ip),
        Subject::Leftovers(resource) => definition::leftovers(facts, resource),
        Subject::Ended(key) => facts.view.get(key).map(|event| edit::delete(event)).into_iter().collect(),
    }
}
