//! Routes of the mesh, as written into a Node's annotation
//! [`ANNOTATION_WIREGUARD_ROUTES`](crate::names::ANNOTATION_WIREGUARD_ROUTES).

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{DEFAULT_PEER, Unreadable, by_node, names_a_node, text};
use crate::names;

/// The path to a peer's pods, written as `direct`, `via <relay>` or `unreachable`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Route {
    /// Directly: the peer's own WireGuard entry has its pod networks as allowed IPs.
    #[default]
    Direct,
    /// Through the WireGuard entry of this relay, which forwards to the peer or to another relay.
    Via(Arc<str>),
    /// No path works. The peer's own entry keeps the pod networks, in case a packet gets through.
    Unreachable,
}

impl Route {
    /// The relay, if the path leads through one.
    pub fn relay(&self) -> Option<&str> {
        match self {
            Self::Via(relay) => Some(relay),
            Self::Direct | Self::Unreachable => None,
        }
    }
}

/// A node's routes to its peers, by name. Names are shared, because each is in the routes of all other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Routes(BTreeMap<Arc<str>, Route>);

impl Routes {
    /// The number of peers up to which all routes are listed. Above it, direct ones are omitted.
    pub const LISTED_IN_FULL: usize = 64;

    /// The routes of a node with this many peers. If there are more than [`LISTED_IN_FULL`](Self::LISTED_IN_FULL),
    /// direct routes are replaced by one entry for [`DEFAULT_PEER`].
    pub fn new(mut routes: BTreeMap<Arc<str>, Route>, peers: usize) -> Self {
        if peers > Self::LISTED_IN_FULL {
            routes.retain(|_, route| *route != Route::Direct);
            routes.insert(DEFAULT_PEER.into(), Route::Direct);
        }
        Self(routes)
    }

    /// Routes to some peers only, without a default for the others.
    pub fn of(routes: BTreeMap<Arc<str>, Route>) -> Self {
        Self(routes)
    }

    /// The route to a peer, if one is known.
    pub fn to(&self, peer: &str) -> Option<&Route> {
        self.0.get(peer).or_else(|| self.0.get(DEFAULT_PEER))
    }

    /// The listed routes, including that of [`DEFAULT_PEER`].
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Route)> {
        self.0.iter().map(|(peer, route)| (&**peer, route))
    }
}

/// Whether a Node with these labels relays packets for others. Nodes with an API server do unless
/// [`LABEL_RELAY`](names::LABEL_RELAY) is `false`; all others only if it is `true`.
pub fn relays(labels: &BTreeMap<String, String>) -> bool {
    match labels.get(names::LABEL_RELAY).map(String::as_str) {
        Some("true") => true,
        Some("false") => false,
        _ => labels.contains_key(names::LABEL_CONTROL_PLANE),
    }
}

impl fmt::Display for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&text(&self.iter().collect::<BTreeMap<_, _>>()))
    }
}

impl FromStr for Routes {
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
        Ok(Self(by_node(text)?.into_iter().map(|(peer, route)| (peer.into(), route)).collect()))
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct => f.write_str("direct"),
            Self::Via(relay) => write!(f, "via {relay}"),
            Self::Unreachable => f.write_str("unreachable"),
        }
    }
}

/// A text that is not a [`Route`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:.80?} is not a route: expected direct, via <relay> or unreachable")]
pub struct InvalidRoute(String);

impl TryFrom<String> for Route {
    type Error = InvalidRoute;

    fn try_from(text: String) -> Result<Self, InvalidRoute> {
        match (text.as_str(), text.strip_prefix("via ")) {
            ("direct", _) => Ok(Self::Direct),
            ("unreachable", _) => Ok(Self::Unreachable),
            (_, Some(relay)) if relay != DEFAULT_PEER && names_a_node(relay) => Ok(Self::Via(relay.into())),
            _ => Err(InvalidRoute(text)),
        }
    }
}

impl From<Route> for String {
    fn from(route: Route) -> Self {
        route.to_string()
    }
}
