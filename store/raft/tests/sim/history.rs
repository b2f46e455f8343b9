//! The recorded history of a simulation: the clients' requests with their answers, and what the servers applied.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use litek8s_raft::disk::Crash;
use litek8s_store::{EventKind, GroupResource, Rejection};
use tokio::time::Instant;

use crate::server::Running;

/// The resource of all objects in a simulation.
pub(crate) fn resource() -> GroupResource {
    GroupResource::new("", "configmaps")
}

/// A mutation. The object's UID is the number of the operation that wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) kind: EventKind,
    pub(crate) key: String,
    pub(crate) uid: String,
}

/// A client's request.
#[derive(Clone, Debug)]
pub(crate) enum Ask {
    Read { key: String },
    Write { kind: EventKind, key: String, bound: Option<u64> },
}

/// The answer to a request.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Written {
        revision: u64,
        uid: String,
    },
    Rejected(Rejection),
    /// The write was certainly not applied and never will be.
    NotApplied,
    /// The write may have been applied, or may still be.
    Unknown,
    /// The result of a read, with the revision of the view that it came from.
    Found {
        revision: u64,
        object: Option<(u64, String)>,
    },
    /// The read was not answered.
    Unanswered,
}

#[derive(Clone, Debug)]
#[expect(dead_code, reason = "some of it is for readers only")]
pub(crate) enum Fact {
    Asked {
        operation: u64,
        server: u64,
        ask: Ask,
    },
    Answered {
        operation: u64,
        answer: Answer,
    },
    /// A server's state contains this mutation; `start` identifies the run of the server.
    Applied {
        start: u64,
        server: u64,
        revision: u64,
        change: Change,
    },
    /// A server's whole state after applying the log up to this index.
    State {
        start: u64,
        server: u64,
        index: Option<u64>,
        revision: u64,
        objects: BTreeMap<String, (u64, String)>,
    },
    /// A server leads and has applied all entries of earlier terms.
    Leads {
        server: u64,
        term: u64,
        revision: u64,
    },
    /// All faults have ended, and this server has caught up.
    Settled {
        server: u64,
        revision: u64,
    },
    /// An injected fault or an operator's action.
    Fault(String),
}

/// The history; clones share it.
#[derive(Clone)]
pub(crate) struct History(Arc<Mutex<Inner>>);

struct Inner {
    begin: Instant,
    facts: Vec<(Duration, Fact)>,
    starts: u64,
    operations: u64,
    /// For each run of a server: the revision up to which its mutations are recorded, and the last term it led.
    seen: BTreeMap<u64, (u64, u64)>,
}

impl History {
    pub(crate) fn new() -> Self {
        let (facts, seen) = (Vec::new(), BTreeMap::new());
        Self(Arc::new(Mutex::new(Inner { begin: Instant::now(), facts, starts: 0, operations: 0, seen })))
    }

    pub(crate) fn note(&self, fact: Fact) {
        let mut inner = self.0.lock().unwrap();
        inner.note(fact);
    }

    pub(crate) fn fault(&self, text: impl Into<String>) {
        self.note(Fact::Fault(text.into()));
    }

    pub(crate) fn crash(&self, server: u64, crash: Crash) {
        self.fault(format!("server {server} crashes, {crash:?}"));
    }

    /// A number for a new run of a server.
    pub(crate) fn begin(&self) -> u64 {
        let mut inner = self.0.lock().unwrap();
        inner.starts += 1;
        inner.starts
    }

    pub(crate) fn ask(&self, server: u64, ask: Ask) -> u64 {
        let mut inner = self.0.lock().unwrap();
        inner.operations += 1;
        let operation = inner.operations;
        inner.note(Fact::Asked { operation, server, ask });
        operation
    }

    pub(crate) fn answer(&self, operation: u64, answer: Answer) {
        self.note(Fact::Answered { operation, answer });
    }

    /// Records what is new in a server's state.
    pub(crate) fn observe(&self, running: &Running) {
        let (view, status) = (running.replica.view(), running.replica.status());
        let (start, server, revision) = (running.start, running.server, view.revision());
        let mut inner = self.0.lock().unwrap();
        let first = view.oldest_event() - 1;
        let (noted, led) = inner.seen.get(&start).copied().unwrap_or((first, 0));
        // After the installation of a snapshot, the mutations before it are not in the server's history.
        for event in view.events_after(noted.max(first), usize::MAX).unwrap() {
            let (kind, revision) = (event.kind, event.revision);
            let key = event.object.key.name.to_string();
            let change = Change { kind, key, uid: event.object.meta.uid.clone() };
            inner.note(Fact::Applied { start, server, revision, change });
        }
        let all = view.list(&resource(), None);
        let objects =
            all.map(|object| (object.key.name.to_string(), (object.revision, object.meta.uid.clone())));
        let objects = objects.collect();
        inner.note(Fact::State { start, server, index: status.applied, revision, objects });
        let term = status.leadership.term;
        let leads = status.leadership.leader;
        if leads && led != term {
            inner.note(Fact::Leads { server, term, revision });
        }
        inner.seen.insert(start, (revision, if leads { term } else { led }));
    }

    /// All recorded facts.
    pub(crate) fn facts(&self) -> Vec<Fact> {
        self.0.lock().unwrap().facts.iter().map(|(_, fact)| fact.clone()).collect()
    }

    /// The history as text, one fact per line.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        for (at, fact) in &self.0.lock().unwrap().facts {
            writeln!(text, "{:>9.3} {fact:?}", at.as_secs_f64()).unwrap();
        }
        text
    }
}

impl Inner {
    fn note(&mut self, fact: Fact) {
        self.facts.push((self.begin.elapsed(), fact));
    }
}
