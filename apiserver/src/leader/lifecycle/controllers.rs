//! The table of lifecycle controllers, and the facts on which they decide.

use ipnet::IpNet;
use jiff::Timestamp;
use litek8s_store::{Command, Event, Object, ObjectKey, View};

use super::uids::Uids;
use super::{address, definition, expiry, garbage, namespace, namespace_defaults, service_cidr, triggers};
use crate::api::registry::Table;
use crate::backends::Contents;
use crate::leader::work_queue::WorkQueue;

/// The facts on which a decision is based.
pub(super) struct Facts<'a> {
    pub(super) view: &'a View,
    pub(super) table: &'a Table,
    pub(super) uids: &'a Uids,
    /// The cluster's CA certificate, in PEM.
    pub(super) ca: &'a str,
    /// The Service CIDRs from the command line, which exist independently of ServiceCIDR objects.
    pub(super) service_cidrs: &'a [IpNet],
    pub(super) now: Timestamp,
    /// What aggregated API servers still have in terminating namespaces; `None` when there are no such servers.
    pub(super) aggregated: Option<&'a Contents>,
}

/// What a key needs now. Applying the commands changes the state, so the same commands are not decided again.
pub(super) struct Decision {
    pub(super) commands: Vec<Command>,
    pub(super) requeue_at: Option<Timestamp>,
}

impl From<Vec<Command>> for Decision {
    fn from(commands: Vec<Command>) -> Self {
        Self { commands, requeue_at: None }
    }
}

/// One controller.
#[derive(Clone, Copy)]
pub(super) struct Lifecycle {
    pub(super) name: &'static str,
    /// Queues the keys that an existing object of any resource gives rise to.
    on_object: fn(&Facts<'_>, &Object, &mut WorkQueue),
    /// Queues the keys that a change gives rise to.
    pub(super) on_event: fn(&Facts<'_>, &Event, &mut WorkQueue),
    pub(super) decide: fn(&Facts<'_>, &ObjectKey) -> Decision,
    /// Whether it reads [`Facts::aggregated`].
    pub(super) waits_for_backends: bool,
}

impl Lifecycle {
    pub(super) fn list_keys(&self, facts: &Facts<'_>, queue: &mut WorkQueue) {
        for object in facts.view.resources().flat_map(|(resource, _)| facts.view.list(resource, None)) {
            (self.on_object)(facts, object, queue);
        }
    }
}

pub(super) const CONTROLLERS: &[Lifecycle] = &[
    Lifecycle {
        name: "garbage-collector",
        on_object: |_, object, queue| queue.extend(triggers::collectable(object)),
        on_event: triggers::garbage,
        decide: |facts, key| garbage::decide(facts, key).into(),
        waits_for_backends: false,
    },
    Lifecycle {
        name: "namespace",
        on_object: |_, object, queue| {
            queue.extend(triggers::is_namespace(&object.key).then(|| object.key.clone()))
        },
        on_event: triggers::namespaces,
        decide: |facts, key| {
            let mut commands = namespace::decide(facts, &key.name);
            commands.extend(namespace_defaults::decide(facts, &key.name));
            commands.into()
        },
        waits_for_backends: true,
    },
    Lifecycle {
        name: "crd-finalizer",
        on_object: |_, object, queue| {
            queue.extend(triggers::is_definition(&object.key).then(|| object.key.clone()))
        },
        on_event: triggers::definitions,
        decide: |facts, key| definition::decide(facts, &key.name).into(),
        waits_for_backends: false,
    },
    Lifecycle {
        name: "ipaddress",
        on_object: |_, object, queue| queue.extend(address::of_object(object)),
        on_event: |_, event, queue| {
            let states = event.previous.iter().chain([&event.object]);
            queue.extend(states.flat_map(|object| address::of_object(object)));
        },
        decide: |facts, key| address::decide(facts, &key.name).into(),
        waits_for_backends: false,
    },
    Lifecycle {
        name: "service-cidr",
        on_object: |_, object, queue| queue.extend(service_cidr::of_object(object)),
        on_event: |facts, event, queue| queue.extend(service_cidr::of_event(facts.view, event)),
        decide: |facts, key| service_cidr::decide(facts, &key.name).into(),
        waits_for_backends: false,
    },
    Lifecycle {
        name: "event-ttl",
        on_object: expiry::on_object,
        on_event: expiry::on_event,
        decide: expiry::decide,
        waits_for_backends: false,
    },
];
