//! Resolves the DNS names of peers regularly, because the address of a home connection changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use litek8s_crds::Endpoint;
use litek8s_plan::mesh::Member;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The interval between two resolutions of a name, and the time limit of one.
const AGAIN: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(5);

/// The last known addresses of each name.
pub(super) type Found = BTreeMap<String, BTreeSet<IpAddr>>;

/// The task that resolves names. It ends when this handle is dropped.
pub(super) struct Resolver {
    wanted: watch::Sender<BTreeSet<String>>,
    pub(super) found: watch::Receiver<Found>,
    task: JoinHandle<()>,
}

impl Resolver {
    pub(super) fn start() -> Self {
        let (wanted, names) = watch::channel(BTreeSet::new());
        let (finds, found) = watch::channel(Found::new());
        Self { wanted, found, task: tokio::spawn(look_up(names, finds, AGAIN, resolve)) }
    }

    /// Sets the nodes whose names to resolve. New names are resolved at once.
    pub(super) fn want(&self, members: &BTreeMap<String, Member>) {
        let candidates = members.values().flat_map(|member| member.node.candidates.iter());
        let names: BTreeSet<String> = candidates
            .filter_map(|candidate| match &candidate.endpoint {
                Endpoint::Name(name, _) => Some(name.clone()),
                Endpoint::Address(_) => None,
            })
            .collect();
        self.wanted.send_if_modified(|before| {
            let differs = *before != names;
            *before = names;
            differs
        });
    }
}

impl Drop for Resolver {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Asks the system's resolver; `None` when it fails or does not answer in time.
async fn resolve(name: String) -> Option<BTreeSet<IpAddr>> {
    let looked = tokio::time::timeout(PATIENCE, tokio::net::lookup_host((name, 0_u16))).await;
    Some(looked.ok()?.ok()?.map(|address| address.ip()).collect())
}

async fn look_up<F: Future<Output = Option<BTreeSet<IpAddr>>>>(
    mut wanted: watch::Receiver<BTreeSet<String>>,
    finds: watch::Sender<Found>,
    again: Duration,
    mut ask: impl FnMut(String) -> F,
) {
    loop {
        let names = wanted.borrow_and_update().clone();
        let mut found = Found::new();
        for name in &names {
            let answer = ask(name.clone()).await;
            // After a failure, the previous addresses are kept.
            let addresses = answer.or_else(|| finds.borrow().get(name).cloned()).unwrap_or_default();
            found.insert(name.clone(), addresses);
        }
        finds.send_if_modified(|before| {
            let differs = *before != found;
            *before = found;
            differs
        });
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(again) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use litek8s_crds::NatClass;
    use litek8s_plan::PeerKey;
    use litek8s_plan::mesh::MeshNode;
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[tokio::test]
    async fn a_name_is_looked_up_when_a_node_has_it() {
        let node = MeshNode {
            name: "home".to_owned(),
            key: PeerKey([1; 32]),
            pod_cidrs: Vec::new(),
            candidates: "localhost:51820".parse().unwrap(),
            created: 0,
        };
        let member =
            Member { node, reports: Default::default(), punches: Default::default(), nat: NatClass::Unknown };
        let mut resolver = Resolver::start();
        resolver.want(&[("home".to_owned(), member)].into());
        let there =
            |found: &Found| found.get("localhost").is_some_and(|all| all.iter().any(IpAddr::is_loopback));
        resolver.found.wait_for(there).await.unwrap();
    }

    #[tokio::test]
    async fn a_new_answer_replaces_the_old_one_and_a_failure_does_not() {
        let at = |last: u8| BTreeSet::from([IpAddr::from([203, 0, 113, last])]);
        let (_wanted, names) = watch::channel(BTreeSet::from(["home.example".to_owned()]));
        let (finds, mut found) = watch::channel(Found::new());
        let (asks, mut questions) = mpsc::unbounded_channel();
        let ask = move |_: String| {
            let (question, answer) = oneshot::channel::<Option<BTreeSet<IpAddr>>>();
            asks.send(question).unwrap();
            async move { answer.await.ok().flatten() }
        };
        let task = tokio::spawn(look_up(names, finds, Duration::ZERO, ask));
        let guard = Duration::from_secs(30);
        let mut question = tokio::time::timeout(guard, questions.recv()).await.unwrap().unwrap();
        for (answer, known, news) in
            [(Some(7), 7, true), (Some(7), 7, false), (None, 7, false), (Some(8), 8, true)]
        {
            question.send(answer.map(at)).unwrap();
            // The next question comes after this answer was published.
            question = tokio::time::timeout(guard, questions.recv()).await.unwrap().unwrap();
            assert_eq!(found.has_changed().unwrap(), news, "{answer:?}");
            assert_eq!(found.borrow_and_update()["home.example"], at(known));
        }
        task.abort();
    }
}
