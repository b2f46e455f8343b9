//! Standby copies: the controller with the real scheduler and binder, and with a model of the agents.
//!
//! The application is one pod `db` that is replaced like that of a StatefulSet. Each second it appends the time to all of
//! its volumes. [`Lab::tick`] checks the invariants, so every test does.

mod agents;
mod choosing;
mod seeded;
mod switching;

use k8s_openapi::jiff::Timestamp;
use litek8s_podspec::Labels;
use litek8s_protocol::local_path::inventory::Generation;
use litek8s_protocol::local_path::standby::node::{Assignment, SUPPORTED, assignments};
use litek8s_protocol::local_path::standby::{
    ANNOTATION, CONDITION, Diverged, MAX_LOSS, REQUEST, State, Status,
};
use litek8s_protocol::local_path::{DIRECTORY, standby};

use super::binding::{CLAIM, VOLUME};
use super::*;
use agents::Agent;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const EPOCH: i64 = 1_900_000_000;

struct Lab {
    world: World,
    agents: BTreeMap<&'static str, Agent>,
    claims: Vec<&'static str>,
    /// Merged into the spec of each new pod; `None` makes none.
    template: Option<Value>,
    is_writing: bool,
    is_fenced: bool,
    /// All that the application has written.
    written: Vec<u64>,
    /// The leader ends after this many further writes of the controller.
    crash_after: Option<usize>,
}

fn time(second: u64) -> Timestamp {
    Timestamp::from_second(EPOCH + i64::try_from(second).unwrap()).unwrap()
}

impl Lab {
    /// The application runs on `n1`, without a standby.
    fn new(claims: &[&'static str]) -> Self {
        let mut world = World::new();
        world.standbys = Some(Standbys::default());
        for node in NODES {
            world.add_node(node, json!({"metadata": {"annotations": {DIRECTORY: "/s", SUPPORTED: "true"}}}));
        }
        world.put(Kind::Namespace, "default", json!({}));
        claims.iter().for_each(|claim| world.add_claim(claim, json!({})));
        let mut lab = Self {
            world,
            agents: NODES.map(|node| (node, Agent::default())).into(),
            claims: claims.to_vec(),
            template: Some(json!({})),
            is_writing: true,
            is_fenced: false,
            written: Vec::new(),
            crash_after: None,
        };
        lab.run(5);
        assert_eq!(lab.running_on(), Some("n1"));
        lab
    }

    /// The same with a standby on `n2`.
    fn protected(claims: &[&'static str]) -> Self {
        let mut lab = Self::new(claims);
        lab.annotate(Kind::Namespace, "default", ANNOTATION, "true");
        lab.run(15);
        lab.assert_following("n2");
        lab
    }

    /// The same with a fence, and a limit on the loss.
    fn fenced(claims: &[&'static str]) -> Self {
        let mut lab = Self::protected(claims);
        lab.is_fenced = true;
        claims.iter().for_each(|claim| lab.annotate(CLAIM, claim, MAX_LOSS, "1m"));
        lab.run(5);
        lab
    }

    fn second(&self) -> u64 {
        self.world.now.as_secs()
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.tick());
    }

    /// One second, in which every message takes a quarter of it.
    fn tick(&mut self) {
        self.world.now += Duration::from_secs(1);
        self.write();
        for _ in 0..4 {
            if let Some(template) =
                self.template.clone().filter(|_| self.world.get(Kind::Pod, "db").is_null())
            {
                self.add_pod("db", &self.claims.clone(), &template);
            }
            self.lead();
            NODES.into_iter().for_each(|node| self.step(node));
        }
        self.lead();
        self.check();
    }

    fn add_pod(&mut self, name: &str, claims: &[&str], more: &Value) {
        let volumes = claims.iter().map(|it| json!({"name": it, "persistentVolumeClaim": {"claimName": it}}));
        let mounts = Vec::from_iter(claims.iter().map(|it| json!({"name": it, "mountPath": it})));
        let spec = json!({"volumes": Vec::from_iter(volumes), "containers": [{"name": "c", "volumeMounts": mounts}]});
        self.world.add_pod(name, merged(spec, more));
    }

    /// Runs the leader until nothing is due.
    fn lead(&mut self) {
        let (now, time) = (self.world.now, time(self.second()));
        for _ in 0..1000 {
            self.world.settle();
            let standbys = self.world.standbys.as_mut().unwrap();
            if standbys.next_due().is_none_or(|due| due > now) {
                return;
            }
            let Some(task) = standbys.next_task(now, time) else { continue };
            let mut outcome = Some(Outcome::Done);
            for action in task.actions {
                if self.crash_after.take_if(|writes| *writes == 0).is_some() {
                    outcome = None;
                    break;
                }
                self.crash_after.iter_mut().for_each(|writes| *writes -= 1);
                outcome = Some(self.world.execute(vec![action]));
                if outcome != Some(Outcome::Done) {
                    break;
                }
            }
            match outcome {
                Some(outcome) => self.world.standbys.as_mut().unwrap().finish(task.id, outcome, now),
                // The nodes see what the old leader has written before the new one starts.
                None => return self.change_leader(),
            }
        }
        panic!("the work does not end: {:#?}", self.world.objects);
    }

    fn change_leader(&mut self) {
        self.world.standbys = Some(Standbys::default());
        self.world.restart();
        NODES.into_iter().for_each(|node| self.publish_lease(node));
    }

    fn annotate(&mut self, kind: Kind, name: &str, key: &str, value: impl Into<Value>) {
        self.world.put(kind, name, json!({"metadata": {"annotations": {key: value.into()}}}));
    }

    fn annotations(&self, kind: Kind, name: &str) -> Labels {
        serde_json::from_value(self.world.get(kind, name)["metadata"]["annotations"].clone())
            .unwrap_or_default()
    }

    fn cordon(&mut self, node: &str, is_cordoned: bool) {
        self.world.put(Kind::Node, node, json!({"spec": {"unschedulable": is_cordoned}}));
    }

    fn drain(&mut self, node: &str) {
        self.cordon(node, true);
        if self.world.result("db") == node {
            self.world.delete(Kind::Pod, "db");
        }
    }

    /// Asks on the last volume, which the controller writes last.
    fn request(&mut self, node: &str, is_failover: bool) {
        let request = json!(standby::Request { node: node.to_owned(), is_failover }).to_string();
        self.annotate(VOLUME, &self.volume(self.claims[self.claims.len() - 1]), REQUEST, request);
    }

    fn is_requested(&self) -> bool {
        self.claims.iter().any(|claim| self.annotations(VOLUME, &self.volume(claim)).contains_key(REQUEST))
    }

    fn volume(&self, claim: &str) -> String {
        self.world.get(CLAIM, claim)["spec"]["volumeName"].as_str().unwrap_or_default().to_owned()
    }

    fn generation(&self, volume: &str) -> Option<Generation> {
        let path = self.world.get(VOLUME, volume)["spec"]["local"]["path"].as_str()?;
        Generation::of(&self.annotations(VOLUME, volume), path)
    }

    fn status(&self, claim: &str) -> Status {
        Status::of(&self.annotations(VOLUME, &self.volume(claim))).unwrap_or_default()
    }

    fn diverged(&self, claim: &str) -> Vec<Diverged> {
        Diverged::of(&self.annotations(VOLUME, &self.volume(claim)))
    }

    fn assignments(&self, node: &str) -> BTreeMap<String, Assignment> {
        assignments(&self.annotations(Kind::Node, node))
    }

    /// The reason and the message.
    fn condition(&self, claim: &str) -> (&str, &str) {
        let all = self.world.get(CLAIM, claim)["status"]["conditions"].as_array();
        let found = all.into_iter().flatten().find(|it| it["type"] == CONDITION).unwrap_or(&Value::Null);
        (found["reason"].as_str().unwrap_or_default(), found["message"].as_str().unwrap_or_default())
    }

    fn running_on(&self) -> Option<&'static str> {
        NODES.into_iter().find(|node| self.agents[node].pod.is_some())
    }

    /// What the application finds in a claim.
    fn data(&self, claim: &str) -> &[u64] {
        let at = self.generation(&self.volume(claim)).unwrap();
        self.agents[at.node.as_str()].directories.get(&at.path).map_or(&[], Vec::as_slice)
    }

    #[track_caller]
    fn assert_following(&self, node: &str) {
        for claim in &self.claims {
            let status = self.status(claim);
            assert_eq!((status.node.as_str(), status.state), (node, State::Following), "{status:#?}");
            assert_eq!(self.condition(claim).0, "StandbyFollowing");
        }
    }

    #[track_caller]
    fn assert_nothing_lost(&self) {
        for claim in &self.claims {
            assert_eq!((self.data(claim), self.diverged(claim)), (&self.written[..], Vec::new()));
        }
    }
}
