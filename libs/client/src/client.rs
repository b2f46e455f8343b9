//! The handle that components hold, and the driver that does its work.

use std::sync::{Arc, OnceLock};

use k8s_openapi::api::core::v1::Node;
use tokio::sync::watch;

use crate::diagnostics::Diagnostics;
use crate::events::{EventSink, Recorder};
use crate::node_status::{NodeStatusWriter, Registration};
use crate::session::{Session, Sessions};
use crate::source::Source;
use crate::watch::{Change, Object, Selector, Subscription, Watches};

/// An agent's access to the API; clones share everything. It is usable before the API was ever reached.
#[derive(Clone)]
pub struct Client(Arc<Inner>);

struct Inner {
    node_name: String,
    sessions: Sessions,
    kube: kube::Client,
    watches: Watches,
    node: OnceLock<watch::Sender<Option<Arc<Node>>>>,
    node_status: NodeStatusWriter,
    recorder: Recorder,
    diagnostics: Diagnostics,
}

/// Connects, and writes the Node's status and the events, for as long as [`Driver::run`] runs.
pub struct Driver {
    client: Client,
    events: EventSink,
}

impl Client {
    /// The client of the node `node_name`. Nothing is sent until its driver runs. Needs a Tokio runtime.
    pub fn new(node_name: &str) -> (Self, Driver) {
        let sessions = Sessions::default();
        let (recorder, events) = Recorder::new(node_name);
        let client = Self(Arc::new(Inner {
            node_name: node_name.to_owned(),
            kube: sessions.kube(),
            watches: Watches::new(sessions.clone()),
            sessions,
            node: OnceLock::new(),
            node_status: NodeStatusWriter::default(),
            recorder,
            diagnostics: Diagnostics::default(),
        }));
        (client.clone(), Driver { client, events })
    }

    /// A client on top of `kube`, for tests and tools. It registers no Node. Its driver ends with the runtime.
    pub fn from_kube(kube: kube::Client, node_name: &str) -> Self {
        let (client, driver) = Self::new(node_name);
        client.0.watches.first_contact.record();
        let sessions = client.0.sessions.clone();
        tokio::spawn(async move { tokio::join!(sessions.run_with(kube), driver.write(None)) });
        client
    }

    /// The name of this node.
    pub fn node_name(&self) -> &str {
        &self.0.node_name
    }

    /// For single requests; it always uses the current server and certificate. A request waits while there is no
    /// session, and fails when its session ends.
    pub fn kube(&self) -> kube::Client {
        self.0.kube.clone()
    }

    /// Subscribes to the objects that `selector` selects. All subscribers of a kind and selector share one watch, which
    /// ends with the last of them. Objects come without `managedFields`, and Nodes without `status.images`.
    /// For Nodes, prefer [`Self::nodes`].
    pub fn watch<K: Object>(&self, selector: Selector) -> Subscription<K> {
        self.0.watches.subscribe(selector)
    }

    /// Subscribes to all Nodes. That costs much less than [`Self::watch`], because the Nodes of others lack what
    /// [`TrimmedNode`](litek8s_protocol::watch::TrimmedNode) leaves out, such as their routes, resources and heartbeats.
    /// Their `resourceVersion` is not valid, so they cannot be written back.
    pub fn nodes(&self) -> Subscription<Node> {
        self.watch(Selector::node_view(self.node_name()))
    }

    /// Runs `future`, which waits for the API, unless the agent has started without a server: from one second after
    /// the start until a watch has its first list, the result is `None`, and the caller goes on with saved state.
    pub async fn unless_offline<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        self.0.watches.first_contact.unless_overdue(future).await
    }

    /// This node's Node: `None` until it is listed, and while it does not exist.
    pub fn node(&self) -> watch::Receiver<Option<Arc<Node>>> {
        let sender = self.0.node.get_or_init(|| {
            let sender = watch::Sender::new(None);
            // Other components need all Nodes, so this costs no further watch.
            let nodes = self.nodes();
            tokio::spawn(follow_node(nodes, self.0.node_name.clone(), sender.clone()));
            sender
        });
        sender.subscribe()
    }

    /// The one writer of this Node's status.
    pub fn node_status(&self) -> &NodeStatusWriter {
        &self.0.node_status
    }

    /// The one recorder of this node's events.
    pub fn recorder(&self) -> &Recorder {
        &self.0.recorder
    }

    /// What the components report to `litek8s doctor` on this machine.
    pub fn diagnostics(&self) -> &Diagnostics {
        &self.0.diagnostics
    }

    /// Ends the current session: connections are opened again, and every subscriber gets a current [`Change::Listed`].
    pub fn reconnect(&self) {
        self.0.sessions.end_current();
    }

    /// The current session; waits while there is none.
    pub async fn session(&self) -> Session {
        self.0.sessions.current().await
    }

    /// Runs `task` once in each session and drops it when the session ends; never returns. For what must not survive a
    /// change of server, such as a connection of its own. A task that returns ends its session.
    pub async fn each_session<F: Future<Output = ()>>(&self, mut task: impl FnMut(Session) -> F) {
        loop {
            let session = self.0.sessions.current().await;
            session.run(task(session.clone())).await;
            session.end();
        }
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Client").field("node_name", &self.0.node_name).finish_non_exhaustive()
    }
}

impl Driver {
    /// Never returns. With a `registration` the agent maintains the Node and its Lease; without one a kubelet does.
    pub async fn run(self, source: Source, registration: Option<Registration>) {
        let sessions = self.client.0.sessions.clone();
        tokio::join!(sessions.run(source), self.write(registration));
    }

    /// Only connects, for a program that neither writes a Node's status nor records events; never returns.
    pub async fn connect(self, source: Source) {
        self.client.0.sessions.run(source).await;
    }

    async fn write(self, registration: Option<Registration>) {
        let Self { client, events } = self;
        let status = client.each_session(|session| {
            let watched = || client.node().borrow().clone();
            client.node_status().run(session.kube(), client.node_name(), registration.as_ref(), watched)
        });
        tokio::join!(status, events.run(client.kube()));
    }
}

async fn follow_node(mut nodes: Subscription<Node>, name: String, sender: watch::Sender<Option<Arc<Node>>>) {
    let is_own = |node: &Arc<Node>| node.metadata.name.as_ref() == Some(&name);
    loop {
        let own = match nodes.next().await {
            Change::Listed(all) => all.into_iter().find(is_own),
            Change::Applied(node) if is_own(&node) => Some(node),
            Change::Deleted(node) if is_own(&node) => None,
            Change::Applied(_) | Change::Deleted(_) => continue,
        };
        sender.send_if_modified(|known| std::mem::replace(known, own) != *known);
    }
}
