//! Hours of a cluster in virtual time, with the default settings.

use litek8s_crds::notification::{Receiver, Silence};

use super::*;
use crate::object::interval;

const MINUTE: i64 = 60;
const HOUR: i64 = 3600;
/// The longest time for which a dead node still counts as ready: Kubernetes' `--node-monitor-grace-period`.
const NODE_GRACE: i64 = 50;

fn node(name: &str) -> Found {
    let (key, object) = (format!("nodes/Node {name}"), format!("Node {name}"));
    let reason = "NodeDead".to_owned();
    let problem = Problem { key, object, reason, severity: Severity::Error, ..Problem::default() };
    Found { problem, is_infrastructure: true }
}

fn workload(name: &str) -> Found {
    let (key, object) = (format!("runtime/Deployment {name}"), format!("Deployment {name}"));
    let problem = Problem { key, object, reason: "CrashLoopBackOff".to_owned(), ..Problem::default() };
    Found { problem, is_infrastructure: false }
}

struct Cluster {
    spec: Spec,
    status: Status,
    /// The second of the next evaluation.
    now: i64,
    is_new_leader: bool,
    /// Whether the checks cannot tell that a problem has ended.
    is_blind: bool,
    /// When each message was sent, and the objects in it, with `+` for a new problem and `-` for an end.
    messages: Vec<(i64, String)>,
}

impl Cluster {
    /// Its first evaluation is at the second `start`.
    fn new(start: i64) -> Self {
        let (mut spec, status) = (Spec::default(), Status::default());
        spec.receivers.push(Receiver::new("phone", "ntfy"));
        Self { spec, status, now: start, is_new_leader: true, is_blind: false, messages: Vec::new() }
    }

    fn run_until(&mut self, end: i64, problems: impl Fn(i64) -> Vec<Found>) {
        let interval = u32::try_from(interval(&self.spec).as_secs()).unwrap();
        while self.now < end {
            let observation = Observation {
                found: problems(self.now),
                has_ended: &|_| !self.is_blind,
                now: Timestamp::from_second(self.now).unwrap(),
                elapsed_seconds: if std::mem::take(&mut self.is_new_leader) { 0 } else { interval },
            };
            let changes = observe(&mut self.status, &self.spec, observation);
            let sign = |change: &Change| if change.until.is_some() { '-' } else { '+' };
            let words = changes.iter().map(|change| format!("{}{}", sign(change), change.problem.object));
            self.messages.extend((!changes.is_empty()).then(|| (self.now, Vec::from_iter(words).join(" "))));
            self.now += i64::from(interval);
        }
    }

    /// The next leader has only what was stored.
    fn change_leader(&mut self) {
        self.status = serde_json::from_value(serde_json::to_value(&self.status).unwrap()).unwrap();
        self.is_new_leader = true;
    }

    fn texts(&self) -> Vec<&str> {
        self.messages.iter().map(|(_, text)| text.as_str()).collect()
    }
}

fn when(is_present: bool, problem: Found) -> Vec<Found> {
    Vec::from_iter(is_present.then_some(problem))
}

#[test]
fn a_dead_node_is_reported_once_within_five_minutes_and_so_is_its_return() {
    for start in 0..MINUTE {
        let mut cluster = Cluster::new(start);
        cluster.run_until(30 * HOUR, |now| when((NODE_GRACE..24 * HOUR).contains(&now), node("a")));
        assert_eq!(cluster.texts(), ["+Node a", "-Node a"]);
        assert!(cluster.messages[0].0 <= 4 * MINUTE, "{:?}", cluster.messages);
        assert!(cluster.messages[1].0 <= 24 * HOUR + 6 * MINUTE, "{:?}", cluster.messages);
        assert_eq!(cluster.status.problems, [], "it is forgotten");
    }
}

#[test]
fn a_change_of_leader_at_any_time_repeats_and_loses_nothing() {
    for change in (0..HOUR).step_by(30) {
        let mut cluster = Cluster::new(49);
        let problems = |now| when((NODE_GRACE..30 * MINUTE).contains(&now), node("a"));
        cluster.run_until(change, problems);
        cluster.change_leader();
        cluster.run_until(2 * HOUR, problems);
        assert_eq!(cluster.texts(), ["+Node a", "-Node a"], "at {change}");
        assert!(cluster.messages[0].0 <= 5 * MINUTE, "{:?}", cluster.messages);
    }
}

#[test]
fn a_node_that_flaps_for_an_hour_causes_at_most_four_messages() {
    let mut most = 0;
    for down in (15..20 * MINUTE).step_by(35) {
        for up in (15..30 * MINUTE).step_by(55) {
            let mut cluster = Cluster::new(0);
            let problems = |now| when(now < HOUR && now % (down + up) < down, node("a"));
            cluster.run_until(HOUR / 2, problems);
            cluster.change_leader();
            cluster.run_until(3 * HOUR, problems);
            let texts = cluster.texts();
            assert!(texts.len() <= 4, "down {down} s, up {up} s: {texts:?}");
            assert!(texts.chunks(2).all(|pair| pair == ["+Node a", "-Node a"]), "{texts:?}");
            assert!(down < 3 * MINUTE || !texts.is_empty(), "down {down} s, up {up} s");
            most = most.max(texts.len());
        }
    }
    assert_eq!(most, 4);
}

#[test]
fn short_failures_between_two_long_ones_do_not_erase_the_memory_of_flapping() {
    let mut cluster = Cluster::new(0);
    let outages = [0..3, 10..11, 20..23, 30..31, 40..43, 55..58];
    cluster.run_until(3 * HOUR, |now| when(outages.iter().any(|it| it.contains(&(now / MINUTE))), node("a")));
    assert_eq!(cluster.texts(), ["+Node a", "-Node a", "+Node a", "-Node a"]);
}

#[test]
fn rollouts_and_reboots_cause_no_message() {
    let mut cluster = Cluster::new(0);
    cluster.run_until(24 * HOUR, |now| {
        let slow_start = when(now % (20 * MINUTE) < 9 * MINUTE, workload("shop/web"));
        [slow_start, when(now % HOUR < 100, node("a"))].concat()
    });
    assert_eq!(cluster.messages, []);
}

#[test]
fn a_container_that_crashes_only_part_of_the_time_is_reported() {
    let mut cluster = Cluster::new(0);
    cluster.run_until(2 * HOUR, |now| when(now % (3 * MINUTE) < MINUTE, workload("shop/web")));
    assert_eq!(cluster.texts(), ["+Deployment shop/web"]);
}

#[test]
fn a_problem_whose_check_cannot_run_has_not_ended() {
    let mut cluster = Cluster::new(0);
    cluster.run_until(HOUR, |_| vec![node("a"), node("b")]);
    cluster.is_blind = true;
    cluster.run_until(5 * HOUR, |_| Vec::new());
    assert_eq!((cluster.texts(), cluster.status.open_problems), (vec!["+Node a +Node b"], 2));
    cluster.is_blind = false;
    cluster.run_until(6 * HOUR, |_| vec![node("a")]);
    assert_eq!(cluster.texts(), ["+Node a +Node b", "-Node b"]);
}

#[test]
fn a_silenced_problem_is_reported_when_the_silence_ends() {
    let mut cluster = Cluster::new(0);
    let until = Some(Time(Timestamp::from_second(HOUR).unwrap()));
    cluster.spec.silences = vec![
        Silence::new("node A", None, until),
        Silence::new("* shop/*", Some("CrashLoopBackOff"), None),
        Silence::new("*", Some("Other"), None),
    ];
    cluster.run_until(2 * HOUR, |_| vec![node("a"), workload("shop/web"), workload("blog/web")]);
    assert_eq!(cluster.texts(), ["+Deployment blog/web", "+Node a"]);
    assert!(cluster.messages[1].0 >= HOUR);

    cluster.spec.silences[0].until = None;
    cluster.run_until(3 * HOUR, |_| Vec::new());
    assert_eq!(cluster.texts()[2..], ["-Deployment blog/web"]);
}

#[test]
fn a_problem_waits_for_the_first_receiver() {
    let mut cluster = Cluster::new(0);
    let receivers = std::mem::take(&mut cluster.spec.receivers);
    cluster.run_until(HOUR, |_| vec![node("a")]);
    cluster.spec.receivers = receivers;
    cluster.run_until(2 * HOUR, |_| vec![node("a")]);
    assert_eq!(cluster.messages, [(HOUR, "+Node a".to_owned())]);
}

#[test]
fn a_flood_of_failing_workloads_is_bounded_and_does_not_hide_a_dead_node() {
    let mut cluster = Cluster::new(0);
    let flood = || Vec::from_iter((0..500).map(|n| workload(&format!("shop/web-{n}"))));
    cluster.run_until(HOUR, |_| flood());
    cluster.run_until(2 * HOUR, |_| [flood(), vec![node("a")]].concat());
    assert_eq!(cluster.texts()[1..], ["+Node a"]);
    assert_eq!((cluster.status.problems.len(), cluster.status.untracked_problems), (101, 400));
}

#[test]
fn a_clock_that_is_set_back_does_not_hold_up_the_end() {
    let mut cluster = Cluster::new(100 * HOUR);
    cluster.run_until(101 * HOUR + MINUTE, |now| when(now < 101 * HOUR, node("a")));
    cluster.now = 0;
    cluster.run_until(10 * MINUTE, |_| Vec::new());
    assert_eq!(cluster.texts(), ["+Node a", "-Node a"]);
}
