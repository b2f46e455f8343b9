//! The BgpPeers of this node with their passwords: from the saved state until the API has listed them. The kind is watched
//! only while a VipNetwork needs it, and the Secret only while a peer does.
//!
//! # Reasons: BgpPeer
//!
//! - `InvalidAddress`: `spec.address` is not a global unicast address.
//! - `Duplicate`: Another BgpPeer has the same address.
//! - `PasswordMissing`: The Secret with the password does not exist.
//! - `NoSourceAddress`: The node has none of the `sourceAddresses`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use litek8s_bgp::{Password, Peer};
use litek8s_client::{Client, Object, Selector, Subscription};
use litek8s_crds::{BgpPeer, BgpPeerSpec, Finding, names};
use litek8s_kubelet::node_key::{Key, KeyState, NodeKey};
use litek8s_plan::{IPVS_INTERFACE, Observed};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::vip::fitness::finding;
use crate::vip::index::Index;
use crate::vip::monitored::hash;

/// By name of the BgpPeer.
pub(crate) type Peers = BTreeMap<String, PeerConfig>;

/// Everything that a session needs from the API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerConfig {
    pub(super) spec: BgpPeerSpec,
    /// The VipNetworks whose routes it gets.
    pub(super) networks: BTreeSet<String>,
    identifier: Ipv4Addr,
    /// Only 0.4.0 has saved it as it is.
    #[serde(default, skip_serializing)]
    password: Option<Password>,
    /// The password under the node's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encrypted: Option<String>,
    /// The namespace of the Secret.
    namespace: String,
    /// The first of `sourceAddresses` that this node has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    source: Option<IpAddr>,
}

impl PeerConfig {
    /// The settings for a speaker, or why there must be none. `all` has this one as `name`.
    pub(super) fn peer(&self, name: &str, all: &Peers) -> Result<Peer, Finding> {
        let spec = &self.spec;
        let address = self.address().ok_or_else(|| {
            finding(
                "InvalidAddress",
                format!("{} is not a global unicast address: correct spec.address", spec.address),
            )
        })?;
        // Two sessions with one router would end each other for ever.
        if let Some((first, _)) = all.iter().find(|(_, other)| other.address() == Some(address))
            && first != name
        {
            return Err(finding(
                "Duplicate",
                format!("BgpPeer {first} has the same address: delete one of them"),
            ));
        }
        if let (Some(key), None) = (&spec.password_key, &self.password) {
            let message = format!(
                "there is no password: create the Secret {}/{} with 1 to {} bytes in the key {key}",
                self.namespace,
                names::BGP_SECRET,
                Password::MAX_LENGTH
            );
            return Err(finding("PasswordMissing", message));
        }
        if self.source.is_none() && !spec.source_addresses.is_empty() {
            let message = "the node has none of the sourceAddresses in the router's address family: add the node's \
                 address to spec.sourceAddresses";
            return Err(finding("NoSourceAddress", message.to_owned()));
        }
        let mut peer = Peer::new(address, spec.peer_asn, spec.local_asn, self.identifier);
        peer.source = self.source;
        peer.hold_time = spec.hold_time_seconds;
        peer.restart_time = spec.restart_time_seconds;
        peer.password.clone_from(&self.password);
        Ok(peer)
    }

    pub(crate) fn has_password(&self) -> bool {
        self.password.is_some()
    }

    /// Decrypts a saved password, or encrypts one that is new or has another key.
    pub(super) fn use_key(&mut self, key: Key) {
        const OWNER: &str = "bgp";
        let saved = self.encrypted.as_ref().and_then(|text| key.decrypt(OWNER, text));
        let saved = saved.and_then(|json| serde_json::from_slice(&json).ok());
        if self.password.is_none() {
            self.password = saved;
        } else if self.password != saved {
            let json = serde_json::to_vec(&self.password).ok();
            self.encrypted = json.and_then(|json| key.encrypt(OWNER, json).ok());
        }
    }

    fn address(&self) -> Option<SocketAddr> {
        let address: IpAddr = self.spec.address.parse().ok()?;
        let needs_zone = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
        (!needs_zone && !address.is_unspecified() && !address.is_multicast())
            .then_some(SocketAddr::new(address, self.spec.port))
    }
}

/// A watch that exists only while it is needed, and whether it has listed.
struct OnDemand<K: Object>(Option<(Subscription<K>, bool)>);

impl<K: Object> OnDemand<K> {
    /// The objects, which are none unless `is_needed`; `None` until they are listed.
    fn objects(&mut self, is_needed: bool, client: &Client, selector: Selector) -> Option<Vec<Arc<K>>> {
        if !is_needed {
            self.0 = None;
            return Some(Vec::new());
        }
        let (watch, is_listed) = self.0.get_or_insert_with(|| (client.watch(selector), false));
        is_listed.then(|| watch.objects())
    }

    fn is_listed(&self) -> bool {
        self.0.as_ref().is_none_or(|(_, is_listed)| *is_listed)
    }

    async fn changed(&mut self) {
        let Some((watch, is_listed)) = &mut self.0 else { return std::future::pending().await };
        watch.next().await;
        *is_listed = true;
    }
}

/// The peers in force, and the watches that replace them.
pub(crate) struct PeerSource {
    pub(crate) peers: Peers,
    /// The VipNetworks of this node that are advertised; empty until the API has listed them.
    pub(super) networks: BTreeSet<String>,
    /// Those of them for which no node has a session, as the statuses of their BgpPeers say.
    pub(super) unserved: BTreeSet<String>,
    client: Client,
    namespace: String,
    objects: OnDemand<BgpPeer>,
    secret: OnDemand<Secret>,
    node_key: NodeKey,
    /// `None` until a peer needs a password.
    key: Option<watch::Receiver<KeyState>>,
}

impl PeerSource {
    /// `namespace` is that of the Secret.
    pub(crate) fn new(client: Client, namespace: String, node_key: NodeKey, peers: Peers) -> Self {
        Self {
            peers,
            networks: BTreeSet::new(),
            unserved: BTreeSet::new(),
            client,
            namespace,
            objects: OnDemand(None),
            secret: OnDemand(None),
            node_key,
            key: None,
        }
    }

    pub(super) fn is_listed(&self) -> bool {
        self.objects.is_listed() && self.secret.is_listed()
    }

    pub(super) async fn changed(&mut self) {
        tokio::select! {
            () = self.objects.changed() => {}
            () = self.secret.changed() => {}
            Some(Ok(())) = OptionFuture::from(self.key.as_mut().map(watch::Receiver::changed)) => {}
        }
    }

    /// Decrypts the saved passwords, and encrypts the others for saving, once the node has its key.
    pub(crate) fn use_key(&mut self) {
        for peer in self.peers.values_mut().filter(|peer| peer.password.is_some() || peer.encrypted.is_some())
        {
            let state = *self.key.get_or_insert_with(|| self.node_key.state()).borrow_and_update();
            if let KeyState::Ready(key) = state {
                peer.use_key(key);
            }
        }
    }

    /// Whether the peer's saved password is about to be decrypted.
    pub(super) fn is_waiting_for_key(&self, peer: &PeerConfig) -> bool {
        let is_pending = self.key.as_ref().is_some_and(|key| *key.borrow() == KeyState::Pending);
        is_pending && peer.password.is_none() && peer.encrypted.is_some()
    }

    /// Follows an index that is synced.
    pub(crate) fn update(&mut self, index: &Index) {
        let advertised = index.interfaces().into_keys().filter_map(|name| {
            let spec = index.spec(name)?;
            Some((name, is_ipv6(&spec.network_cidr), spec.bgp.as_ref()?))
        });
        let advertised: Vec<_> = advertised.collect();
        self.networks = advertised.iter().map(|(name, ..)| (*name).to_owned()).collect();
        let Some(objects) = self.objects.objects(!advertised.is_empty(), &self.client, Selector::all())
        else {
            return;
        };
        let networks_of = |peer: &BgpPeer| -> BTreeSet<String> {
            let (name, family) = (peer.name_any(), is_ipv6(&peer.spec.address));
            let own = advertised.iter().filter(|(_, ipv6, bgp)| *ipv6 == family && bgp.selects(&name));
            own.map(|(network, ..)| (*network).to_owned()).collect()
        };
        let served = objects.iter().filter(|peer| has_session(peer)).flat_map(|peer| networks_of(peer));
        self.unserved = &self.networks - &served.collect();
        let mut peers = Peers::new();
        for object in objects.iter().filter(|object| index.is_selected(object.spec.node_selector.as_ref())) {
            let (name, spec, networks) = (object.name_any(), object.spec.clone(), networks_of(object));
            if !networks.is_empty() {
                let (identifier, namespace) = (identifier(self.client.node_name()), self.namespace.clone());
                peers.insert(
                    name,
                    PeerConfig {
                        spec,
                        networks,
                        identifier,
                        password: None,
                        encrypted: None,
                        namespace,
                        source: None,
                    },
                );
            }
        }
        let has_password = peers.values().any(|peer| peer.spec.password_key.is_some());
        let selector = Selector::named(names::BGP_SECRET).in_namespace(&self.namespace);
        let Some(secrets) = self.secret.objects(has_password, &self.client, selector) else { return };
        let password = |key: &String| Password::new(&secrets.first()?.data.as_ref()?.get(key)?.0);
        for (name, peer) in &mut peers {
            peer.password = peer.spec.password_key.as_ref().and_then(password);
            // Each encryption gives another text, and would have the saved state written again.
            let before = self.peers.get(name).filter(|_| peer.password.is_some());
            peer.encrypted = before.and_then(|before| before.encrypted.clone());
        }
        self.peers = peers;
    }

    /// Follows the node's own addresses, also without the API.
    pub(crate) fn choose_sources(&mut self, observed: &Observed) {
        let interfaces = || observed.interfaces.iter().filter(|(name, _)| *name != IPVS_INTERFACE);
        let is_own =
            |ip: &IpAddr| interfaces().flat_map(|(_, link)| &link.foreign).any(|own| own.addr() == *ip);
        for PeerConfig { spec, source, .. } in self.peers.values_mut() {
            let listed = spec.source_addresses.iter().filter(|text| is_ipv6(text) == is_ipv6(&spec.address));
            *source = listed.filter_map(|text| text.parse().ok()).find(is_own);
        }
    }
}

/// Whether any node has a session with the router.
fn has_session(peer: &BgpPeer) -> bool {
    let mut conditions = peer.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| condition.type_ == names::CONDITION_READY && condition.status == "True")
}

fn is_ipv6(text: &str) -> bool {
    text.contains(':')
}

/// A BGP identifier that stays the same when the node's addresses change. Older routers demand a unicast address.
fn identifier(node: &str) -> Ipv4Addr {
    let [first, second, third, fourth, ..] = hash("bgp", node).to_be_bytes();
    Ipv4Addr::new(first % 126 + 1, second, third, fourth)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_password_of_0_4_0_is_saved_encrypted_and_follows_the_key() {
        let spec = json!({"address": "192.0.2.1", "peerASN": 1, "localASN": 2, "passwordKey": "router"});
        let plain = json!({"spec": spec, "networks": [], "identifier": "1.2.3.4", "password": b"hunter2", "namespace": "n"});
        let mut peer: PeerConfig = serde_json::from_value(plain).unwrap();
        let after_boot = |peer: &PeerConfig, key| {
            let mut saved: PeerConfig = serde_json::from_value(json!(peer)).unwrap();
            saved.use_key(key);
            saved.password
        };
        for (key, other) in [(Key([1; 32]), Key([2; 32])), (Key([2; 32]), Key([1; 32]))] {
            peer.use_key(key);
            let saved = json!(peer);
            peer.use_key(key);
            assert_eq!(json!(peer), saved, "nothing has changed");
            assert_eq!([after_boot(&peer, key), after_boot(&peer, other)], [Password::new(b"hunter2"), None]);
        }
    }
}
