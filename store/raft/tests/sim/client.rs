//! A simulated client: reads and writes through any server, and records every request with its answer.

use std::time::Duration;

use bytes::Bytes;
use litek8s_raft::ProposeError;
use litek8s_store::{Command, EventKind, ObjectKey, Outcome, Precondition};
use tokio::time::{Instant, sleep};

use crate::history::{Answer, Ask, History, resource};
use crate::network::Network;
use crate::random::Random;
use crate::server::Running;

/// Only a few keys, so that clients compete for them.
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

pub(crate) struct Client {
    pub(crate) network: Network,
    pub(crate) history: History,
    pub(crate) random: Random,
    /// The last leader it saw, and its term. Like a controller, it continues to send writes there that are bound to
    /// this term.
    pub(crate) led: Option<(u64, u64)>,
    /// The percentage of operations that are reads. Some clients only read, so that no write delays their reads.
    pub(crate) reads: u64,
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new(resource(), "default", name)
}

fn object(name: &str, operation: u64) -> Bytes {
    format!(r#"{{"metadata":{{"name":"{name}","namespace":"default","uid":"{operation}"}}}}"#).into()
}

impl Client {
    pub(crate) async fn run(mut self, until: Instant) {
        let mut server = None;
        while Instant::now() < until {
            sleep(self.random.millis(1..120)).await;
            let mut all = self.network.running();
            all.retain(|running| !running.witness);
            let reads = self.random.chance(self.reads);
            let bound = self.led.filter(|_| !reads && self.random.chance(40));
            let wanted = bound.map(|(leader, _)| leader).or(server.filter(|_| self.random.chance(80)));
            let same = all.iter().find(|running| Some(running.server) == wanted);
            let Some(running) = same.or(self.random.pick(&all)) else { continue };
            server = Some(running.server);
            self.see_leader(running);
            if reads {
                self.read(running).await;
            } else {
                self.write(running, bound.map(|(_, term)| term)).await;
            }
        }
    }

    fn see_leader(&mut self, running: &Running) {
        let leadership = *running.replica.leadership().borrow();
        if leadership.leader && self.random.chance(50) {
            self.led = Some((running.server, leadership.term));
        }
    }

    fn key(&self) -> &'static str {
        self.random.pick(&KEYS).unwrap()
    }

    async fn read(&self, running: &Running) {
        let name = self.key();
        let operation = self.history.ask(running.server, Ask::Read { key: name.to_owned() });
        let read = running.alive(running.replica.read_barrier()).await;
        let answer = match read {
            Some(Ok(_)) => {
                let view = running.replica.view();
                let object = view.get(&key(name)).map(|object| (object.revision, object.meta.uid.clone()));
                Answer::Found { revision: view.revision(), object }
            }
            Some(Err(_)) | None => Answer::Unanswered,
        };
        self.answered(running, operation, answer);
    }

    async fn write(&self, running: &Running, bound: Option<u64>) {
        let name = self.key();
        let kind = match self.random.within(0..10) {
            0..3 => EventKind::Added,
            3..8 => EventKind::Modified,
            _ => EventKind::Deleted,
        };
        let ask = Ask::Write { kind, key: name.to_owned(), bound };
        let operation = self.history.ask(running.server, ask);
        let command = self.command(running, kind, name, operation);
        let proposed = running.alive(running.replica.propose(command, bound)).await;
        let answer = match proposed {
            Some(Ok(Outcome::Created(object) | Outcome::Updated(object) | Outcome::Deleted(object))) => {
                Answer::Written { revision: object.revision, uid: object.meta.uid.clone() }
            }
            Some(Ok(Outcome::Rejected(rejection))) => Answer::Rejected(rejection),
            Some(Err(ProposeError::NotApplied(_))) => Answer::NotApplied,
            Some(Ok(Outcome::Batch(_)) | Err(ProposeError::Unknown(_))) | None => Answer::Unknown,
        };
        self.answered(running, operation, answer);
    }

    fn command(&self, running: &Running, kind: EventKind, name: &str, operation: u64) -> Command {
        let key = key(name);
        let seen = running.replica.view().get(&key).map(|object| object.revision);
        let precondition = match seen {
            Some(revision) if self.random.chance(50) => Precondition::at(revision),
            Some(_) | None => Precondition::default(),
        };
        let object = object(name, operation);
        match kind {
            EventKind::Added => Command::Create { key, object, claims: Vec::new() },
            EventKind::Modified => Command::Update { key, object, precondition, claims: Vec::new() },
            EventKind::Deleted => Command::Delete { key, precondition },
        }
    }

    fn answered(&self, running: &Running, operation: u64, answer: Answer) {
        self.history.observe(running);
        self.history.answer(operation, answer);
    }
}

/// Writes until it succeeds, after all faults have ended.
pub(crate) async fn write_at_last(running: &Running, history: &History) -> bool {
    let ask = Ask::Write { kind: EventKind::Added, key: "last".to_owned(), bound: None };
    let operation = history.ask(running.server, ask);
    let command = Command::Create { key: key("last"), object: object("last", operation), claims: Vec::new() };
    let proposed = running.alive(running.replica.propose(command, None)).await;
    let answer = match proposed {
        Some(Ok(Outcome::Created(object))) => {
            Answer::Written { revision: object.revision, uid: object.meta.uid.clone() }
        }
        Some(Ok(Outcome::Rejected(rejection))) => Answer::Rejected(rejection),
        _ => Answer::Unknown,
    };
    let done = !matches!(answer, Answer::Unknown);
    history.answer(operation, answer);
    if !done {
        sleep(Duration::from_millis(100)).await;
    }
    done
}
