//! A model of the agents, the fence and the node controller, and the invariants that hold at every second.
//!
//! The agents are more trusting than the real ones, so that a wrong assignment shows as lost data.

use litek8s_protocol::fence::{ANNOTATION_RELEASED, ANNOTATION_RENEWAL, RELEASE_DELAY};
use litek8s_protocol::local_path::inventory::{GENERATION_PREFIX, INVENTORY, Inventory};
use litek8s_protocol::local_path::standby::node::{REPORTS, Report, Step};
use litek8s_protocol::local_path::transfer::TARGET;
use litek8s_protocol::local_path::{CREATED, provisioned_for};

use super::*;

const ROUND_SECONDS: u64 = 10;
/// How long after its death a node is tainted.
const NOTICED_AFTER: u64 = 3;

#[derive(Default)]
pub(super) struct Agent {
    /// What was written, by entry.
    pub(super) directories: BTreeMap<String, Vec<u64>>,
    /// The entries whose disk is missing.
    pub(super) unmounted: Vec<String>,
    /// By group.
    pub(super) standbys: BTreeMap<String, Standby>,
    /// The UID of the pod that runs, and its entries.
    pub(super) pod: Option<(String, Vec<String>)>,
    pub(super) dead_since: Option<u64>,
    /// Whether it takes no rounds, as with a full disk.
    pub(super) is_stuck: bool,
    /// The annotations of its Lease.
    pub(super) lease: Labels,
    generations: BTreeMap<String, Generation>,
}

#[derive(Default)]
pub(super) struct Standby {
    /// By entry.
    hidden: BTreeMap<String, Vec<u64>>,
    named: Vec<String>,
    report: Report,
}

impl Lab {
    pub(super) fn agent(&mut self, node: &str) -> &mut Agent {
        self.agents.get_mut(node).unwrap()
    }

    pub(super) fn kill(&mut self, node: &str) {
        let now = self.second();
        let agent = self.agent(node);
        (agent.pod, agent.dead_since) = (None, agent.dead_since.or(Some(now)));
    }

    pub(super) fn boot(&mut self, node: &str) {
        self.agent(node).dead_since = None;
        self.world.put(Kind::Node, node, json!({"spec": {"taints": null}}));
    }

    pub(super) fn write(&mut self) {
        let now = self.second();
        for agent in self.agents.values_mut().filter(|_| self.is_writing) {
            let Some((_, entries)) = &agent.pod else { continue };
            entries.iter().for_each(|entry| agent.directories.get_mut(entry).unwrap().push(now));
            self.written.push(now);
        }
    }

    pub(super) fn publish_lease(&mut self, node: &str) {
        let lease = json!({"metadata": {"annotations": self.agents[node].lease}}).to_string();
        self.world.standbys.as_mut().unwrap().apply_node_lease(node, Some(lease.as_bytes()));
    }

    pub(super) fn step(&mut self, node: &'static str) {
        if self.world.get(Kind::Node, node).is_null() {
            return;
        }
        match self.agents[node].dead_since {
            Some(since) => self.miss(node, since),
            None => {
                self.record_generations(node);
                self.run_pod(node);
                self.keep_standbys(node);
                self.announce(node);
            }
        }
        self.publish_lease(node);
    }

    /// What the node controller and the fence do about a dead node.
    fn miss(&mut self, node: &str, since: u64) {
        let (now, pod) = (self.second(), self.world.get(Kind::Pod, "db").clone());
        if now >= since + NOTICED_AFTER && self.world.get(Kind::Node, node)["spec"]["taints"].is_null() {
            let taint = json!({"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule", "timeAdded": time(now)});
            self.world.put(Kind::Node, node, json!({"spec": {"taints": [taint]}}));
        }
        let is_running = pod["spec"]["nodeName"] == node && pod["status"]["phase"] == "Running";
        if self.is_fenced && is_running && now >= since + RELEASE_DELAY.as_secs() {
            let uid = pod["metadata"]["uid"].as_str().unwrap().to_owned();
            self.agent(node).lease.insert(ANNOTATION_RELEASED.to_owned(), uid);
            self.world.remove(Kind::Pod, "db");
        }
    }

    fn record_generations(&mut self, node: &str) {
        for (key, text) in self.annotations(Kind::Node, node) {
            let Some((volume, new)) = key.strip_prefix(GENERATION_PREFIX).zip(Generation::parse(&text))
            else {
                continue;
            };
            let generations = &mut self.agent(node).generations;
            if generations.get(volume).map_or(0, |old| old.number) < new.number {
                generations.insert(volume.to_owned(), new);
            }
        }
    }

    fn is_outdated(&self, node: &str, volume: &str, generation: u64) -> bool {
        self.agents[node].generations.get(volume).is_some_and(|known| known.number > generation)
    }

    fn run_pod(&mut self, node: &str) {
        let pod = self.world.get(Kind::Pod, "db").clone();
        let (uid, is_here) =
            (pod["metadata"]["uid"].as_str().unwrap_or_default(), pod["spec"]["nodeName"] == node);
        let is_terminating = pod["metadata"]["deletionTimestamp"].is_string();
        let steps = Vec::from_iter(
            self.assignments(node).into_values().filter(|it| it.source == node).map(|it| it.step),
        );
        let has_failed_over = steps.iter().any(|step| matches!(step, Step::FailOver(_)));
        self.agent(node).pod.take_if(|(running, _)| running != uid || is_terminating || has_failed_over);
        if is_here && is_terminating {
            return self.world.remove(Kind::Pod, "db");
        }
        if !is_here || self.agents[node].pod.is_some() || has_failed_over {
            return;
        }
        let mut entries = Vec::new();
        for claim in self.claims.clone() {
            let volume = self.volume(claim);
            let (at, annotations) = (self.generation(&volume).unwrap(), self.annotations(VOLUME, &volume));
            if at.node != node
                || annotations.contains_key(TARGET)
                || self.is_outdated(node, &volume, at.number)
            {
                return;
            }
            if annotations[CREATED] == "false" {
                self.agent(node).directories.entry(at.path.clone()).or_default();
            }
            if !self.agents[node].directories.contains_key(&at.path) {
                return;
            }
            entries.push(at.path);
        }
        self.agent(node).pod = Some((uid.to_owned(), entries));
        let status = json!({"phase": "Running", "containerStatuses": [{"name": "c", "containerID": "1"}]});
        self.world.put(Kind::Pod, "db", json!({"status": status}));
    }

    fn keep_standbys(&mut self, node: &str) {
        let all = self.assignments(node);
        let is_target = |group: &String| all.get(group).is_some_and(|it| it.target == node);
        self.agent(node).standbys.retain(|group, it| is_target(group) || !it.hidden.is_empty());
        for (group, assignment) in all.iter().filter(|(group, _)| is_target(group)) {
            if assignment.volumes.iter().any(|it| self.is_outdated(node, &it.name, it.generation))
                && assignment.step != Step::Discard
            {
                continue;
            }
            let mut standby = self.agent(node).standbys.remove(group).unwrap_or_default();
            if standby.report.done.as_ref() != Some(&assignment.step) {
                self.follow(node, group, assignment, &mut standby);
            }
            self.agent(node).standbys.insert(group.clone(), standby);
        }
    }

    fn follow(&mut self, node: &str, group: &str, assignment: &Assignment, standby: &mut Standby) {
        let (now, step) = (self.second(), &assignment.step);
        if *step == Step::Discard {
            *standby = Standby {
                report: Report { done: Some(Step::Discard), ..Report::default() },
                ..Standby::default()
            };
            return;
        }
        let returned = assignment.volumes.iter().filter(|it| it.is_returned).map(|it| it.target_path.clone());
        for entry in Vec::from_iter(standby.named.drain(..).chain(returned)) {
            let data = self.agent(node).directories.remove(&entry);
            standby.hidden.extend(data.map(|data| (entry, data)));
        }
        let (source, report) = (assignment.source.as_str(), &mut standby.report);
        let (sender, is_stuck) = (&self.agents[source], self.agents[node].is_stuck);
        let copy = |it: &standby::node::Member| {
            let data = sender
                .directories
                .get(&it.source_path)
                .filter(|_| !self.is_outdated(source, &it.name, it.generation));
            Some((it.target_path.clone(), data?.clone()))
        };
        let is_served =
            sender.dead_since.is_none() && self.assignments(source).get(group) == Some(assignment);
        let is_open = is_served && !is_stuck && !matches!(step, Step::FailOver(_));
        let round: Option<BTreeMap<_, _>> = assignment.volumes.iter().map(copy).collect();
        let round = round.filter(|_| is_open);
        let volumes =
            BTreeMap::from_iter(assignment.volumes.iter().map(|it| (it.name.clone(), it.generation)));
        let is_last = matches!(step, Step::HandOver(_)) && sender.pod.is_none() && round.is_some();
        if report.is_idle && round.as_ref() != Some(&standby.hidden) {
            (report.is_idle, report.moment) = (false, Some(time(now - 1)));
        }
        if let Some(round) = round.filter(|_| is_last || now.is_multiple_of(ROUND_SECONDS)) {
            let is_idle = round == standby.hidden && report.volumes == volumes && !self.is_writing;
            if !(is_idle && report.is_idle) {
                *report = Report {
                    source: source.to_owned(),
                    volumes,
                    moment: Some(time(now)),
                    is_idle,
                    ..Report::default()
                };
            }
            standby.hidden = round;
        }
        (report.done, report.is_behind) = (None, is_stuck);
        report.message = if is_stuck { "the disk is full".to_owned() } else { String::new() };
        if is_last || matches!(step, Step::FailOver(_)) {
            for (entry, data) in std::mem::take(&mut standby.hidden) {
                assert_eq!(
                    self.agent(node).directories.insert(entry.clone(), data),
                    None,
                    "{entry} was not vacant"
                );
                standby.named.push(entry);
            }
            report.done = Some(step.clone());
        }
    }

    fn announce(&mut self, node: &str) {
        let (now, is_fenced) = (time(self.second()), self.is_fenced);
        let agent = self.agent(node);
        let reports = BTreeMap::from_iter(agent.standbys.iter().map(|(group, it)| (group, &it.report)));
        agent.lease.insert(REPORTS.to_owned(), json!(reports).to_string());
        if is_fenced && agent.pod.is_some() {
            agent.lease.insert(ANNOTATION_RENEWAL.to_owned(), format!("{now} 1"));
        }
        let entries =
            agent.directories.keys().map(|it| (it.clone(), provisioned_for(it.as_ref()).unwrap().to_owned()));
        let inventory = Inventory {
            entries: entries.collect(),
            unmounted: agent.unmounted.iter().cloned().collect(),
            generations: agent.generations.clone(),
            ..Inventory::default()
        };
        if Inventory::of(&self.annotations(Kind::Node, node)) != inventory {
            self.annotate(Kind::Node, node, INVENTORY, json!(inventory).to_string());
        }
    }

    pub(super) fn check(&self) {
        let writers = Vec::from_iter(self.agents.values().filter_map(|it| Some((it, &it.pod.as_ref()?.1))));
        assert!(writers.len() <= 1, "two writers");
        for (agent, entries) in writers {
            let contents = Vec::from_iter(entries.iter().map(|entry| &agent.directories[entry]));
            assert!(contents.iter().all(|it| *it == contents[0]), "the pod has volumes of different moments");
        }
        for claim in self.claims.iter().filter(|claim| self.world.volume_of(claim).is_some()) {
            let (volume, status) = (self.volume(claim), self.status(claim));
            let copies = self.agents.values().flat_map(|agent| {
                agent.directories.iter().chain(agent.standbys.values().flat_map(|it| &it.hidden))
            });
            let own = copies.filter(|(entry, _)| provisioned_for(entry.as_ref()) == Some(&volume));
            let kept = Vec::from_iter(own.map(|(_, data)| data));
            let is_kept = |write| kept.iter().any(|data| data.binary_search(write).is_ok());
            assert!(self.written.iter().all(is_kept), "a write is on no disk");

            let generation = self.generation(&volume).unwrap().number;
            let Some(moment) = status.moment.filter(|_| status.generation == generation) else { continue };
            let target = &self.agents[status.node.as_str()];
            let hidden = target.standbys.get(&status.group).and_then(|it| it.hidden.get(&status.path));
            let copy =
                hidden.or(target.directories.get(&status.path)).expect("the status claims a missing copy");
            let mut earlier = self.data(claim).iter().filter(|write| time(**write) < moment);
            assert!(earlier.all(|write| copy.binary_search(write).is_ok()), "the status claims too much");
        }
    }
}
