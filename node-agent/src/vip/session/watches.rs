//! Forwards the watched objects to the owner task and to the monitoring of other nodes.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, select_all};
use k8s_openapi::api::core::v1::Node;
use litek8s_client::{Client, Object, Selector, Subscription};
use litek8s_crds::{VipAddress, VipConfig, VipGateway, VipGuard, VipNetwork, VipRoute};
use tokio::sync::mpsc;

use crate::change::{Change, NodeProjection};
use crate::vip::index::Seen;
use crate::vip::owner::Event;

/// The changes that the monitoring of other nodes receives.
#[derive(Debug)]
pub(super) enum News {
    /// A change of any VipAddress, not only of this node's.
    Address(Change<Arc<VipAddress>>),
    Network(Box<Change<VipNetwork>>),
    Node(Change<Seen>),
}

/// Subscriptions that are never read. They keep the watches alive between sessions, and with them the last readable
/// version of each object.
pub(super) struct Watches {
    node: String,
    addresses: Subscription<VipAddress>,
    networks: Subscription<VipNetwork>,
    nodes: Subscription<Node>,
    configs: Subscription<VipConfig>,
    gateways: Subscription<VipGateway>,
    guards: Subscription<VipGuard>,
    routes: Subscription<VipRoute>,
}

impl Watches {
    pub(super) fn new(client: &Client) -> Self {
        Self {
            node: client.node_name().to_owned(),
            addresses: client.watch(Selector::all()),
            networks: client.watch(Selector::all()),
            nodes: client.nodes(),
            configs: client.watch(Selector::all()),
            gateways: client.watch(Selector::all()),
            guards: client.watch(Selector::named(client.node_name())),
            routes: client.watch(Selector::all()),
        }
    }

    /// Sends each kind's list of the current session, and then its changes. Returns when a receiver is gone.
    pub(super) async fn forward(&self, events: &mpsc::Sender<Event>, news: &mpsc::Sender<News>) {
        let to = Receivers { events, news };
        let mut nodes = NodeProjection::new(Seen::of);
        let kinds = [
            to.forward(&self.addresses, |change| {
                let (all, addresses) = split(change);
                let own = mine(&self.node, &addresses).map(Box::new);
                (Some(Event::Address { all: all.clone(), own }), Some(News::Address(all)))
            }),
            to.forward(&self.networks, |change| {
                (
                    Some(Event::Network(Box::new(change.clone().into()))),
                    Some(News::Network(Box::new(change.into()))),
                )
            }),
            to.forward(&self.nodes, move |change| {
                let change = nodes.apply(change);
                (change.clone().map(Event::Node), change.map(News::Node))
            }),
            to.forward(&self.configs, |change| (Some(Event::Config(change.into())), None)),
            to.forward(&self.gateways, |change| (Some(Event::Gateway(change.into())), None)),
            to.forward(&self.guards, |change| (Some(Event::Guard(change.into())), None)),
            to.forward(&self.routes, |change| (Some(Event::Route(change.into())), None)),
        ];
        select_all(kinds).await;
    }
}

#[derive(Clone, Copy)]
struct Receivers<'a> {
    events: &'a mpsc::Sender<Event>,
    news: &'a mpsc::Sender<News>,
}

impl<'a> Receivers<'a> {
    fn forward<K: Object>(
        self,
        watch: &Subscription<K>,
        mut route: impl FnMut(litek8s_client::Change<K>) -> (Option<Event>, Option<News>) + Send + 'a,
    ) -> BoxFuture<'a, ()> {
        let mut changes = watch.resubscribe();
        async move {
            loop {
                let (event, news) = route(changes.next().await);
                if let Some(event) = event
                    && self.events.send(event).await.is_err()
                {
                    return;
                }
                if let Some(news) = news
                    && self.news.send(news).await.is_err()
                {
                    return;
                }
            }
        }
        .boxed()
    }
}

/// The change with shared objects, and with copies of them.
fn split(change: litek8s_client::Change<VipAddress>) -> (Change<Arc<VipAddress>>, Change<VipAddress>) {
    use litek8s_client::Change::{Applied, Deleted, Listed};
    let address = |placement: &Arc<VipAddress>| VipAddress::clone(placement);
    match change {
        Listed(all) => (Change::Reset(all.clone()), Change::Reset(all.iter().map(address).collect())),
        Applied(one) => (Change::Apply(one.clone()), Change::Apply(address(&one))),
        Deleted(one) => (Change::Delete(one.clone()), Change::Delete(address(&one))),
    }
}

/// The part of the change that concerns this node. The node of a VipAddress never changes.
fn mine(node: &str, change: &Change<VipAddress>) -> Option<Change<VipAddress>> {
    let mine = |address: &&VipAddress| address.spec.node == node;
    match change {
        Change::Reset(all) => Some(Change::Reset(all.iter().filter(mine).cloned().collect())),
        Change::Apply(address) => Some(address).filter(mine).cloned().map(Change::Apply),
        Change::Delete(address) => Some(address).filter(mine).cloned().map(Change::Delete),
    }
}

#[cfg(test)]
mod tests {
    use litek8s_client::Change::{Applied, Deleted, Listed};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_that_only_says_that_it_lives_is_no_news() {
        let node = |beat: u32, address: &str| -> Arc<Node> {
            let status = json!({"addresses": [{"type": "InternalIP", "address": address}],
                "conditions": [{"type": "Ready", "status": "True", "message": beat.to_string()}]});
            serde_json::from_value(json!({"metadata": {"name": "n2"}, "status": status})).unwrap()
        };
        let mut nodes = NodeProjection::new(Seen::of);
        assert!(nodes.apply(Listed(vec![node(1, "192.0.2.2")])).is_some());
        assert!(nodes.apply(Applied(node(2, "192.0.2.2"))).is_none());
        assert!(nodes.apply(Applied(node(3, "192.0.2.9"))).is_some());
        assert!(nodes.apply(Deleted(node(3, "192.0.2.9"))).is_some());
        assert!(nodes.apply(Applied(node(3, "192.0.2.9"))).is_some(), "it came again");
    }
}
