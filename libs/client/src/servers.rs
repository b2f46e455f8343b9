//! The API servers that a joined agent knows. It stays with one server while that is ready, and keeps the list of the
//! others on disk.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use litek8s_daemon::servers::{ServerUrl, ServersFile, Told, merged};

use crate::probes::Latency;

/// The interval between two readiness probes of the server in use, and the pause after a failed one. Together with the
/// two limits below, the agent switches to another server within two seconds of any failure, unless answers were slow
/// before it.
pub(crate) const PROBE: Duration = Duration::from_millis(500);
pub(crate) const RETRY: Duration = Duration::from_millis(100);
/// The interval while no other server is known. Nothing follows from a failed probe then: TCP finds a dead connection.
const SOLE_PROBE: Duration = Duration::from_secs(5);
/// The time limit for a probe on an existing connection.
pub(crate) const PATIENCE: Duration = Duration::from_millis(500);
/// How long the server in use may be unready before the agent looks for another one, and the time limit for the others'
/// answers.
pub(crate) const LOST: Duration = Duration::from_secs(1);
/// How many servers are remembered: the current members, and some former ones.
const KEPT: usize = 16;
/// The subdirectory of the state directory that has the servers' addresses in the mesh.
const IN_MESH: &str = "servers-in-mesh";
/// How often the list of servers is requested.
pub(crate) const LEARN: Duration = Duration::from_secs(30);

/// The known servers; clones share the list.
#[derive(Debug, Clone)]
pub(crate) struct Servers {
    /// The server given on the command line. It always stays on the list.
    given: ServerUrl,
    file: ServersFile,
    known: Arc<Mutex<Known>>,
    pub(crate) latency: Latency,
}

#[derive(Debug)]
struct Known {
    all: Vec<ServerUrl>,
    current: ServerUrl,
    /// Clusters that were replaced by recovery. The agent never returns to them.
    former: BTreeSet<String>,
    /// The servers' addresses in the mesh, which stay the same when their own addresses change.
    in_mesh: ServersFile,
}

impl Servers {
    /// Reads the servers that an earlier run knew. The given server is used first.
    pub(crate) fn open(given: ServerUrl, state_dir: &Path) -> Self {
        let file = ServersFile::of(state_dir);
        let all = merged([given.clone()].into_iter().chain(file.load()));
        let in_mesh = ServersFile::of(&state_dir.join(IN_MESH));
        let known = Known { all, current: given.clone(), former: file.former(), in_mesh };
        Self { given, file, known: Arc::new(Mutex::new(known)), latency: Latency::default() }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn mesh_file(&self) -> ServersFile {
        self.known().in_mesh.clone()
    }

    /// The server in use.
    pub(crate) fn current(&self) -> ServerUrl {
        self.known().current.clone()
    }

    /// All servers in a circular order that starts with the one in use.
    pub(crate) fn circle(&self) -> Vec<ServerUrl> {
        let known = self.known();
        let first = known.all.iter().position(|server| *server == known.current);
        let (before, after) = known.all.split_at(first.unwrap_or(0));
        after.iter().chain(before).cloned().collect()
    }

    /// The time from a successful probe to the next.
    pub(crate) fn probe_interval(&self) -> Duration {
        if self.known().all.len() > 1 { PROBE } else { SOLE_PROBE }
    }

    /// Switches to this server.
    pub(crate) fn choose(&self, server: ServerUrl) {
        self.known().current = server;
    }

    /// Takes over the list of current members, and saves it for the next start. Former members follow at the end,
    /// because they may return when the others are gone. The server in use does not change. Returns whether the list is
    /// new.
    pub(crate) fn learn(&self, told: Told) -> bool {
        let (before, mut former) = {
            let known = self.known();
            (known.all.clone(), known.former.clone())
        };
        let mut all = merged([self.given.clone()].into_iter().chain(told.servers).chain(before.clone()));
        all.truncate(KEPT);
        former.extend(told.former);
        let new = before != all || self.known().former != former;
        if !new && !self.file.load().is_empty() {
            return false;
        }
        if let Err(error) = self.file.save(&all, &former) {
            tracing::warn!(%error, "failed to save the list of servers, continuing");
        }
        let mut known = self.known();
        (known.all, known.former) = (all, former);
        new
    }

    /// The URLs at which the servers can be asked for their present addresses.
    pub(crate) fn lookup_urls(&self) -> Vec<ServerUrl> {
        self.mesh_file().load()
    }

    /// Saves the [`lookup_urls`](Self::lookup_urls). Those of servers that are down now stay, at the end.
    pub(crate) fn learn_lookup_urls(&self, told: Vec<ServerUrl>) {
        let before = self.lookup_urls();
        if told.iter().take(KEPT).all(|url| before.contains(url)) {
            return;
        }
        let mut all = merged(told.into_iter().chain(before));
        all.truncate(KEPT);
        if let Err(error) = self.mesh_file().save(&all, &BTreeSet::new()) {
            tracing::warn!(%error, "failed to save the servers' addresses in the mesh, continuing");
        }
    }

    /// Whether the current cluster replaced other ones by recovery.
    pub(crate) fn has_former(&self) -> bool {
        !self.known().former.is_empty()
    }

    /// Whether the server that sent this information belongs to a replaced cluster.
    pub(crate) fn is_former(&self, told: &Told) -> bool {
        self.known().former.contains(&told.cluster)
    }
}

/// Decides whether the server in use is lost. A single missing answer is not enough.
#[derive(Debug, Default)]
pub(crate) struct Doubt(Option<Instant>);

impl Doubt {
    /// The time limit for a probe that starts now. A new connection needs three round trips, which can exceed
    /// [`PATIENCE`] for a server on another continent, so it gets more time.
    pub(crate) fn patience(&self, connected: bool, now: Instant) -> Duration {
        let doubted = self.0.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
        if connected { PATIENCE } else { LOST.saturating_sub(doubted).max(PATIENCE) }
    }

    /// Records the result of a probe that started at `begun` and ended `now`. Returns whether the server counts as
    /// lost.
    pub(crate) fn lost(&mut self, ready: bool, begun: Instant, now: Instant) -> bool {
        if ready {
            self.0 = None;
            return false;
        }
        let since = *self.0.get_or_insert(begun);
        now.saturating_duration_since(since) >= LOST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(number: u8) -> ServerUrl {
        format!("https://192.0.2.{number}:6443").parse().unwrap()
    }

    fn told(servers: &[u8]) -> Told {
        let servers = servers.iter().map(|number| url(*number)).collect();
        Told { servers, cluster: "2".to_owned(), former: BTreeSet::new(), raft_address: String::new() }
    }

    #[test]
    fn nobody_goes_back_to_a_cluster_that_was_recovered() {
        let directory = tempfile::tempdir().unwrap();
        let servers = Servers::open(url(1), directory.path());
        assert!(!servers.has_former());
        assert!(servers.learn(Told { former: BTreeSet::from(["1".to_owned()]), ..told(&[1]) }));
        let again = Servers::open(url(1), directory.path());
        for servers in [servers, again] {
            assert!(servers.has_former() && !servers.is_former(&told(&[1])));
            assert!(servers.is_former(&Told { cluster: "1".to_owned(), ..told(&[2]) }));
        }
    }

    #[test]
    fn the_circle_begins_with_the_one_in_use_and_survives_a_start() {
        let directory = tempfile::tempdir().unwrap();
        let servers = Servers::open(url(1), directory.path());
        assert_eq!(servers.circle(), [url(1)]);
        assert!(servers.learn(told(&[2, 1, 3])));
        assert!(!servers.learn(told(&[1, 2, 3])), "nothing new");
        servers.choose(url(2));
        assert_eq!(servers.circle(), [url(2), url(3), url(1)]);
        // After a restart, the given server comes first again, and the others are still known.
        assert_eq!(Servers::open(url(1), directory.path()).circle(), [url(1), url(2), url(3)]);
        // A former member moves to the end but stays known, because it may return when the others are gone.
        assert!(servers.learn(told(&[3])));
        servers.choose(url(1));
        assert_eq!(servers.circle(), [url(1), url(3), url(2)]);
        for number in 10..60 {
            servers.learn(told(&[number]));
        }
        assert_eq!(servers.circle()[..3], [url(1), url(59), url(58)]);
        assert_eq!(servers.circle().len(), KEPT);
    }

    #[test]
    fn lookup_urls_survive_a_start_and_are_not_used_as_servers() {
        let directory = tempfile::tempdir().unwrap();
        let servers = Servers::open(url(1), directory.path());
        servers.learn_lookup_urls(vec![url(7), url(8)]);
        servers.learn_lookup_urls(Vec::new());
        servers.learn_lookup_urls(vec![url(9), url(7)]);
        let again = Servers::open(url(1), directory.path());
        assert_eq!(again.lookup_urls(), [url(9), url(7), url(8)]);
        assert_eq!((again.circle(), again.probe_interval()), (vec![url(1)], SOLE_PROBE));
    }

    #[test]
    fn a_server_is_probed_often_only_when_there_is_another() {
        let directory = tempfile::tempdir().unwrap();
        let servers = Servers::open(url(1), directory.path());
        servers.learn(told(&[1]));
        assert_eq!(servers.probe_interval(), SOLE_PROBE);
        servers.learn(told(&[1, 2]));
        assert_eq!(servers.probe_interval(), PROBE);
    }

    #[test]
    fn a_connection_that_has_to_be_made_gets_time_for_it() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut doubt = Doubt::default();
        assert_eq!(doubt.patience(false, at(0)), LOST);
        // After a failed probe the next one gets less time, so that a dead server is detected within [`LOST`].
        doubt.lost(false, at(0), at(10));
        assert_eq!(doubt.patience(false, at(110)), Duration::from_millis(890));
        assert_eq!(doubt.patience(false, at(600)), PATIENCE, "nobody waits for the dead");
    }

    #[test]
    fn a_server_is_lost_when_it_was_not_ready_for_a_second() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut doubt = Doubt::default();
        for (ready, begun, now, lost) in [
            (true, 0, 5, false),
            (false, 500, 1_000, false),
            (false, 1_100, 1_101, false),
            (true, 1_200, 1_210, false),
            (false, 1_710, 2_210, false),
            (false, 2_310, 2_709, false),
            (false, 2_310, 2_810, true),
        ] {
            assert_eq!(doubt.lost(ready, at(begun), at(now)), lost, "{now}");
            assert_eq!(doubt.patience(true, at(now)), PATIENCE);
        }
    }
}
