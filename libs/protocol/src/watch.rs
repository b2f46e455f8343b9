//! What agents and litek8s servers add to Kubernetes' lists and watches, so that an agent receives little. Pure.
//!
//! A client asks for each addition with a request header. Other servers and earlier releases ignore the headers, and the
//! client reads their answers too, so nothing is negotiated and any request may reach any server.

mod delta;
mod node;

pub use delta::Delta;
pub use node::TrimmedNode;

/// The header of a list or watch of Nodes in JSON; its value is the name of the client's own Node. The server sends
/// each as a [`TrimmedNode`], and a change as a [`DELTA_EVENT`], or not at all if it has trimmed what changed.
///
/// Both ends must trim alike. Whoever changes what is trimmed gives the header a new number.
pub const NODE_VIEW_HEADER: &str = "litek8s-node-view-v1";

/// The type of a watch event that replaces `MODIFIED`. Its object has `metadata` with `name` and `resourceVersion`, and
/// `delta`: the [`Delta`] between the [texts](TrimmedNode::text) before and after the change.
pub const DELTA_EVENT: &str = "DELTA";

/// The header of a watch in JSON with bookmarks; its value is ignored. The client's `timeoutSeconds` only bounds how long
/// a server may be silent. So this server chooses a longer timeout itself, and sends a bookmark or an empty line once a
/// minute.
pub const KEEPALIVE_HEADER: &str = "litek8s-watch-keepalive";

/// The header of a watch in JSON; its value is ignored. The server sends `null` for the `managedFields` of objects.
pub const OMIT_MANAGED_FIELDS_HEADER: &str = "litek8s-omit-managed-fields";

/// The header of a watch in JSON with bookmarks, from a `resourceVersion`; its value is ignored. The server's first
/// bookmark follows at once on the events of all writes that were finished before the request. The client's objects are
/// then as current as those of a new list. A server that does this answers with [`HISTORY_HEADER`].
pub const CATCH_UP_HEADER: &str = "litek8s-watch-catch-up";

/// The header of the response to a watch with [`KEEPALIVE_HEADER`]. A `resourceVersion` means the same state in all
/// responses that have the same value. The value of a single server changes when it restarts, because its data
/// directory may have been replaced with an older copy.
pub const HISTORY_HEADER: &str = "litek8s-watch-history";
