//! Feeds the view from the agent's shared watches.
//!
//! # Reasons: Nodes
//!
//! - `InvalidConfiguration`: The DNS ConfigMap has a mistake, and the node still answers queries.

use std::sync::Arc;

use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::{Resource, ResourceExt};
use litek8s_client::{Change, Client, EventType, Selector, Subscription};
use litek8s_protocol::reachability::Reachability;
use tokio::sync::watch;

use crate::metrics::{Metrics, gauge};
use crate::observed::OwnPods;
use crate::settings::{self, Settings, corefile};
use crate::view::View;

/// The reason of the event and of the Node's condition.
pub(crate) const INVALID_SETTINGS: &str = "InvalidConfiguration";

/// Follows everything that has records; never returns.
pub(crate) async fn records(client: &Client, domain: &str, view: &watch::Sender<View>, metrics: &Metrics) {
    let mut services = client.watch::<Service>(Selector::all());
    let mut slices = client.watch::<EndpointSlice>(Selector::all());
    let mut nodes = client.nodes();
    let mut config_maps =
        client.watch::<ConfigMap>(Selector::named(settings::NAME).in_namespace(settings::NAMESPACE));
    let watch_custom =
        || client.watch::<ConfigMap>(Selector::named(corefile::NAME).in_namespace(settings::NAMESPACE));
    let mut custom: Option<Subscription<ConfigMap>> = None;
    loop {
        let follows_custom = view.borrow().follows_custom();
        custom = follows_custom.then(|| custom.take().unwrap_or_else(watch_custom));
        metrics.services.set(gauge(view.borrow().services.index.len()));
        metrics.invalid_settings.set(view.borrow().invalid_settings.is_some().into());
        // The settings are checked against the address of kube-dns.
        let knows_own_address = view.borrow().knows_kube_dns;
        tokio::select! {
            change = services.next() => {
                view.send_if_modified(|view| view.follow_kube_dns(&change) | view.services.apply(&change))
            }
            change = slices.next() => view.send_if_modified(|view| view.slices.apply(&change)),
            change = nodes.next() => view.send_if_modified(|view| view.nodes.apply(&confirmed(change, &view.observations.node))),
            change = config_maps.next(), if knows_own_address => {
                view.send_if_modified(|view| configure(client, domain, view, change))
            }
            Some(change) = OptionFuture::from(custom.as_mut().map(Subscription::next)) => {
                view.send_if_modified(|view| customize(client, domain, view, &current(change)))
            }
        };
    }
}

/// Follows what the node observes, for as long as that can change.
pub(crate) async fn observations(
    mut reachability: watch::Receiver<Reachability>,
    mut own_pods: watch::Receiver<Option<OwnPods>>,
    view: &watch::Sender<View>,
) {
    loop {
        view.send_if_modified(|view| {
            view.observations.reachability.clone_from(&reachability.borrow_and_update());
            view.observations.own_pods.clone_from(&own_pods.borrow_and_update());
            // They are not saved, and nobody waits for them.
            false
        });
        tokio::select! {
            Ok(()) = reachability.changed() => {}
            Ok(()) = own_pods.changed() => {}
            else => return,
        }
    }
}

/// Follows only `kube-dns`, on a node that does not answer; never returns.
pub(crate) async fn kube_dns(client: &Client, view: &watch::Sender<View>) {
    let mut services = client.watch::<Service>(Selector::all());
    loop {
        let change = services.next().await;
        view.send_if_modified(|view| view.follow_kube_dns(&change));
    }
}

/// A ConfigMap that does not exist counts as empty.
fn current(change: Change<ConfigMap>) -> Arc<ConfigMap> {
    match change {
        Change::Listed(mut all) => all.pop().unwrap_or_default(),
        Change::Applied(config_map) => config_map,
        Change::Deleted(_) => Arc::default(),
    }
}

/// Follows `coredns-custom`. Returns whether anything has changed.
fn customize(client: &Client, domain: &str, view: &mut View, config_map: &ConfigMap) -> bool {
    let parsed = config_map.data.as_ref().map(|data| corefile::parse(data, domain, view.own_addresses()));
    let (custom, skipped) = parsed.unwrap_or_default();
    let (namespace, name) = (settings::NAMESPACE, corefile::NAME);
    let skipped = skipped.map(|skipped| {
        format!(
            "ConfigMap {namespace}/{name}: {skipped}. The rest is applied; for features other than forward \
             and hosts, run your own DNS server"
        )
    });
    if let Some(message) = skipped.as_ref().filter(|_| skipped != view.skipped_custom) {
        tracing::warn!(
            error = message.as_str(),
            "failed to apply part of the DNS configuration, skipping it"
        );
        client.recorder().record(config_map.object_ref(&()), EventType::Warning, INVALID_SETTINGS, message);
    }
    let changed = view.custom != custom || view.skipped_custom != skipped;
    (view.custom, view.skipped_custom) = (custom, skipped);
    changed
}

/// Returns whether anything has changed.
fn configure(client: &Client, domain: &str, view: &mut View, change: Change<ConfigMap>) -> bool {
    let config_map = current(change);
    let parse = |data| Settings::parse(data, domain, view.own_addresses());
    match config_map.data.as_ref().map_or_else(|| Ok(Settings::default()), parse) {
        Ok(settings) => {
            let changed = view.invalid_settings.take().is_some() || view.settings != settings;
            view.settings = settings;
            changed
        }
        Err(error) => {
            let (namespace, name) = (settings::NAMESPACE, settings::NAME);
            let message = format!(
                "ConfigMap {namespace}/{name}: {error}; the last valid configuration stays in effect"
            );
            if view.invalid_settings.as_ref() == Some(&message) {
                return false;
            }
            tracing::warn!(namespace, name, %error, "failed to apply the DNS configuration, keeping the last valid one");
            client.recorder().record(
                config_map.object_ref(&()),
                EventType::Warning,
                INVALID_SETTINGS,
                &message,
            );
            view.invalid_settings = Some(message);
            true
        }
    }
}

/// Leaves out the other Nodes whose names may be other hosts', until an administrator removes the server's annotation.
fn confirmed(change: Change<Node>, own: &str) -> Change<Node> {
    let counts = |node: &Node| {
        node.name_any() == own || !node.annotations().contains_key("litek8s.dev/unconfirmed-name")
    };
    match change {
        Change::Listed(all) => Change::Listed(all.into_iter().filter(|node| counts(node)).collect()),
        Change::Applied(node) if counts(&node) => Change::Applied(node),
        Change::Applied(node) | Change::Deleted(node) => Change::Deleted(node),
    }
}
