//! Merges everything that the index is told into one stream.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream, SelectAll};
use k8s_openapi::api::core::v1::Service;
use litek8s_client::{Change, Client, Object, Selector, Subscription};
use litek8s_protocol::reachability::Reachability;
use tokio::sync::{mpsc, watch};

use crate::index::Event;
use crate::inputs::{HostPorts, OwnPods};

/// How long the mesh may take to name its peers. After that, a node that it has not named counts as not probed.
const PEERS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after the Services a server may list VipAddresses and VipGateways.
const VIPS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) type Events = SelectAll<BoxStream<'static, Event>>;

/// What other components of the agent observe.
#[derive(Debug)]
pub(super) struct NodeWatches {
    pub(super) reachability: watch::Receiver<Reachability>,
    pub(super) own_pods: watch::Receiver<Option<OwnPods>>,
    pub(super) own_addresses: watch::Receiver<Vec<IpAddr>>,
    pub(super) addresses_in_use: watch::Receiver<BTreeSet<IpAddr>>,
}

impl Default for NodeWatches {
    fn default() -> Self {
        Self {
            reachability: watch::Sender::default().subscribe(),
            own_pods: watch::Sender::default().subscribe(),
            own_addresses: watch::Sender::default().subscribe(),
            addresses_in_use: watch::Sender::default().subscribe(),
        }
    }
}

pub(super) fn merge(
    client: &Client,
    node: NodeWatches,
    host_ports: watch::Receiver<Option<Arc<HostPorts>>>,
    api_servers: watch::Receiver<Vec<SocketAddr>>,
    servers: watch::Receiver<BTreeSet<IpAddr>>,
    mut probes: mpsc::UnboundedReceiver<Event>,
) -> Events {
    let mut services = client.watch::<Service>(Selector::all());
    let vips_timeout = async move {
        services.next().await;
        drop(services);
        tokio::time::sleep(VIPS_TIMEOUT).await;
        Event::VipsTimeout
    };
    let own_pods = Selector::all().fields(&format!("spec.nodeName={}", client.node_name()));
    stream::select_all([
        changes(client).map(Event::Services).boxed(),
        changes(client).map(Event::Slices).boxed(),
        stream_of(client.nodes()).map(Event::Nodes).boxed(),
        stream_of(client.watch(own_pods)).map(Event::Pods).boxed(),
        changes(client).map(Event::VipAddresses).boxed(),
        changes(client).map(Event::VipGateways).boxed(),
        stream::once(vips_timeout).boxed(),
        values(servers).map(Event::ServerAddresses).boxed(),
        values(host_ports).filter_map(std::future::ready).map(Event::HostPorts).boxed(),
        values(api_servers).map(Event::ApiServers).boxed(),
        values(node.reachability).map(Event::Reachability).boxed(),
        values(node.own_pods).map(Event::OwnPods).boxed(),
        values(node.own_addresses).map(Event::OwnAddresses).boxed(),
        values(node.addresses_in_use).map(Event::AddressesInUse).boxed(),
        stream::poll_fn(move |context| probes.poll_recv(context)).boxed(),
        stream::once(tokio::time::sleep(PEERS_TIMEOUT)).map(|()| Event::PeersTimeout).boxed(),
    ])
}

fn changes<K: Object>(client: &Client) -> BoxStream<'static, Change<K>> {
    stream_of(client.watch(Selector::all()))
}

fn stream_of<K: Object>(subscription: Subscription<K>) -> BoxStream<'static, Change<K>> {
    stream::unfold(
        subscription,
        |mut subscription| async move { Some((subscription.next().await, subscription)) },
    )
    .boxed()
}

/// The present value, and each later one.
fn values<T: Clone + Send + Sync + 'static>(mut receiver: watch::Receiver<T>) -> BoxStream<'static, T> {
    receiver.mark_changed();
    let values = stream::unfold(receiver, |mut receiver| async move {
        receiver.changed().await.ok()?;
        let value = receiver.borrow_and_update().clone();
        Some((value, receiver))
    });
    values.boxed()
}
