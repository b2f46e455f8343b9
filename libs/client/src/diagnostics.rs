//! What an agent tells `litek8s doctor` on its own machine, when no server can: the format, and the registry to which
//! the components contribute.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;

use serde::{Deserialize, Serialize};

/// The agent's abstract Unix socket (unix(7)). To a client of root it writes one [`AgentStatus`] as JSON, and closes.
pub const SOCKET: &str = "\0litek8s-status";
/// The abstract socket that an agent of any release holds while it runs.
pub const LOCK_SOCKET: &str = "\0litek8s-agent";

/// What one agent knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentStatus {
    /// The name of its node.
    pub node: String,
    /// Ordered by kind and name.
    pub entries: Vec<Entry>,
}

impl AgentStatus {
    /// The status of the agent of `node`.
    pub fn new(node: &str, mut entries: Vec<Entry>) -> Self {
        entries.sort_by(|a, b| (a.kind, &a.name).cmp(&(b.kind, &b.name)));
        Self { node: node.to_owned(), entries }
    }
}

/// What an [`Entry`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// The API server in use.
    Server,
    /// Another node.
    Peer,
    /// A pod of this node.
    Pod,
    /// The Service proxy.
    Services,
    /// Cluster DNS.
    Dns,
    /// The enforcement of NetworkPolicies.
    Policy,
    /// A VIP that this node holds, or should.
    Vip,
    /// A VipGateway.
    Gateway,
    /// A file of saved state.
    Checkpoint,
    /// A feature that the kernel lacks.
    Kernel,
    /// Something that an agent of a later release reports.
    #[serde(other)]
    Other,
}

/// Whether the subject of an [`Entry`] does its job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// It does, be it from saved state.
    Ok,
    /// It does not.
    Failed,
    /// It waits for something else.
    #[serde(other)]
    Waiting,
}

/// The state of one thing on the node. It never holds a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// What it is.
    pub kind: Kind,
    /// Its name, address or path; empty if the node has only one.
    pub name: String,
    /// Whether it does its job.
    pub state: State,
    /// What was observed, or what it waits for.
    pub message: String,
}

impl Entry {
    /// Something that does its job.
    pub fn ok(kind: Kind, name: impl ToString, message: impl ToString) -> Self {
        Self { kind, name: name.to_string(), state: State::Ok, message: message.to_string() }
    }

    /// Something that waits; `message` says for what.
    pub fn waiting(kind: Kind, name: impl ToString, message: impl ToString) -> Self {
        Self { state: State::Waiting, ..Self::ok(kind, name, message) }
    }

    /// Something that has failed; `message` says how.
    pub fn failed(kind: Kind, name: impl ToString, message: impl ToString) -> Self {
        Self { state: State::Failed, ..Self::ok(kind, name, message) }
    }
}

type Collector = Box<dyn Fn() -> Vec<Entry> + Send>;

/// The entries of all components.
#[derive(Default)]
pub struct Diagnostics {
    collectors: Mutex<Vec<Collector>>,
    slots: Mutex<Vec<Weak<Mutex<Vec<Entry>>>>>,
    server_contact: Mutex<Option<Instant>>,
}

impl Diagnostics {
    /// Has `collector` called for each request, and at no other time. It must not block.
    pub fn register(&self, collector: impl Fn() -> Vec<Entry> + Send + 'static) {
        lock(&self.collectors).push(Box::new(collector));
    }

    /// A place for the entries of a task whose state no collector can read.
    pub fn slot(&self) -> Slot {
        let (slot, mut slots) = (Slot::default(), lock(&self.slots));
        slots.retain(|slot| slot.strong_count() > 0);
        slots.push(Arc::downgrade(&slot.0));
        slot
    }

    /// All current entries.
    pub fn collect(&self) -> Vec<Entry> {
        let mut entries: Vec<Entry> = lock(&self.collectors).iter().flat_map(|collect| collect()).collect();
        for slot in lock(&self.slots).iter().filter_map(Weak::upgrade) {
            entries.extend_from_slice(&lock(&slot));
        }
        entries
    }

    /// Notes that a server has just accepted a write.
    pub fn record_server_contact(&self) {
        *lock(&self.server_contact) = Some(Instant::now());
    }

    /// When a server last did; `None` if none has since the agent's start.
    pub fn server_contact(&self) -> Option<Instant> {
        *lock(&self.server_contact)
    }
}

/// Entries that are reported until they are replaced, or the last clone is dropped. The default reports to nobody.
#[derive(Debug, Clone, Default)]
pub struct Slot(Arc<Mutex<Vec<Entry>>>);

impl Slot {
    /// Replaces the entries.
    pub fn set(&self, entries: impl IntoIterator<Item = Entry>) {
        *lock(&self.0) = entries.into_iter().collect();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
