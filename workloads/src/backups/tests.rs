//! The controller against a store in memory, with a model of the nodes and the repository, in virtual time. Nothing but the
//! stored status passes from one decision to the next, so each could be that of a new leader.

mod changes;
mod copies;
mod damage;
mod failures;
mod restored;
mod retention;
mod runs;
mod turns;
mod verification;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use litek8s_crds::backup::{
    ANNOTATION_REQUEST, BACKED_UP, BackupConfig, BackupConfigStatus, MAINTAINED, READY,
};
use litek8s_protocol::backup::{Job, Outcome, Reason, Saved, Snapshot, Tags, Task};
use litek8s_protocol::local_path::NODE;
use litek8s_store::{Command, Entry, Limits, ObjectKey, Precondition, Store};
use serde_json::{Value, json};

use crate::backups::facts::core_key;
use crate::backups::{Cause, Event, Report, Summary, config_key, decide, facts, read_config};

struct World {
    store: Store,
    now: Timestamp,
    repository: Option<Vec<Snapshot>>,
    repository_id: &'static str,
    /// By name: the repositories whose location has `NAME.test`. Every other location is `repository`.
    others: BTreeMap<String, Vec<Snapshot>>,
    /// Of the repository, in bytes.
    size: u64,
    /// Each job that was started, as `NODE TASK`, and with `@NAME` for one of the `others`.
    log: Vec<String>,
    events: Vec<Event>,
    /// By ID: its line of the log, and when it ends.
    running: BTreeMap<String, (String, Job, Timestamp)>,
    /// Jobs whose line contains the text fail.
    fault: Option<(&'static str, Cause)>,
    /// Jobs whose line contains the text take so long instead of a second.
    slow: Option<(&'static str, &'static str)>,
    rot: Option<damage::Rot>,
    snapshots_made: u32,
    /// The volume that shares its disk with the repository.
    on_same_disk: Option<&'static str>,
}

fn span(text: &str) -> SignedDuration {
    text.parse().unwrap()
}

impl World {
    /// At noon on a Monday. The claim `db` is on node `a`, and `files` on `b`; the folder is on `a`.
    fn new() -> Self {
        let mut world = Self {
            store: Store::new(Limits::default()),
            now: "2026-06-01T12:00:00Z".parse().unwrap(),
            repository: None,
            repository_id: "r1",
            others: BTreeMap::new(),
            size: 1000,
            log: Vec::new(),
            events: Vec::new(),
            running: BTreeMap::new(),
            fault: None,
            slow: None,
            rot: None,
            snapshots_made: 0,
            on_same_disk: None,
        };
        world.put(core_key("namespaces", "", "kube-system"), json!({"metadata": {"uid": "ours"}}));
        world.secret(json!({"data": {"RESTIC_PASSWORD": "c2VjcmV0", "SNAPSHOT_PASSPHRASE": "b3du"}}));
        for (claim, node) in [("db", "a"), ("files", "b")] {
            world.set_ready(node, "True");
            world.add_claim(claim, claim, node);
        }
        world.spec(
            json!({"repository": "/backups", "node": "a", "secretName": "backup", "schedule": "0 3 * * *"}),
        );
        world
    }

    /// After the first run.
    fn backed_up() -> Self {
        let mut world = Self::new();
        world.run("1m");
        assert_eq!(world.condition(BACKED_UP), "True BackedUp");
        world
    }

    /// Creates or patches an object; `null` removes it.
    fn put(&mut self, key: ObjectKey, patch: Value) {
        let old = self.store.view().get(&key).map(|it| facts::json(it));
        let fresh = json!({"metadata": {"uid": &*key.name, "creationTimestamp": self.now.to_string()}});
        let mut new = old.clone().unwrap_or(fresh);
        json_patch::merge(&mut new, &patch);
        let (object, precondition) = (new.to_string().into(), Precondition::default());
        let command = match old {
            _ if new.is_null() => Command::Delete { key, precondition },
            None => Command::Create { key, object, claims: Vec::new() },
            Some(_) => Command::Update { key, object, precondition, claims: Vec::new() },
        };
        self.store.apply(1, Entry { session: 0, sequence: 0, acknowledged: 0, bound_term: None, command });
    }

    fn spec(&mut self, spec: Value) {
        let generation = self.store.view().revision();
        self.put(config_key(), json!({"metadata": {"generation": generation}, "spec": spec}));
    }

    fn secret(&mut self, patch: Value) {
        self.put(core_key("secrets", "kube-system", "backup"), patch);
    }

    fn request(&mut self, request: &str) {
        self.put(config_key(), json!({"metadata": {"annotations": {ANNOTATION_REQUEST: request}}}));
    }

    fn set_ready(&mut self, node: &str, status: &str) {
        let conditions = json!([{"type": "Ready", "status": status}]);
        self.put(core_key("nodes", "", node), json!({"status": {"conditions": conditions}}));
    }

    fn add_claim(&mut self, name: &str, volume: &str, node: &str) {
        self.put(core_key("persistentvolumeclaims", "app", name), json!({"spec": {"volumeName": volume}}));
        let spec = json!({"claimRef": {"uid": name}, "local": {"path": format!("/volumes/{volume}")}});
        self.put(core_key("persistentvolumes", "", volume), json!({"spec": spec}));
        self.annotate_volume(volume, json!({NODE: node}));
    }

    fn annotate_volume(&mut self, volume: &str, annotations: Value) {
        self.put(
            core_key("persistentvolumes", "", volume),
            json!({"metadata": {"annotations": annotations}}),
        );
    }

    fn add_pod(&mut self, name: &str, claims: [&str; 2]) {
        let volumes = claims.map(|claim| json!({"persistentVolumeClaim": {"claimName": claim}}));
        self.put(core_key("pods", "app", name), json!({"spec": {"volumes": volumes}}));
    }

    fn fail(&mut self, jobs: &'static str, reason: Reason) {
        self.fault = Some((jobs, Cause::new(reason, "restic says why")));
    }

    fn config(&self) -> BackupConfig {
        read_config(&self.store.view()).unwrap()
    }

    fn status(&self) -> BackupConfigStatus {
        self.config().status.unwrap_or_default()
    }

    fn condition(&self, type_: &str) -> String {
        self.config().condition(type_).map(|it| format!("{} {}", it.status, it.reason)).unwrap()
    }

    /// Lets time pass with the servers up. Returns the jobs that were started.
    fn run(&mut self, duration: &str) -> Vec<String> {
        let end = self.now + span(duration);
        while self.now < end {
            let requeue_at = (0..10).find_map(|_| self.step()).expect("the status never rests");
            self.now = self.running.values().map(|job| job.2).fold(requeue_at.min(end), Timestamp::min);
        }
        std::mem::take(&mut self.log)
    }

    /// Skips to the same time of the next day, and lets the missed run happen.
    fn next_day(&mut self) -> Vec<String> {
        self.now += span("23h 59m");
        self.run("1m")
    }

    /// One decision. Returns its timer if it has changed nothing.
    fn step(&mut self) -> Option<Timestamp> {
        let ended = self.running.clone().into_iter().filter(|(_, job)| job.2 <= self.now).collect::<Vec<_>>();
        let reports =
            ended.into_iter().map(|(id, (line, job, _))| (id, Report::Ended(self.execute(&line, job))));
        let reports = reports.collect();
        let mut decision = decide(&self.store.view(), &reports, self.now).unwrap();
        self.events.append(&mut decision.events);
        for status in decision.status.each() {
            let jobs = status.tasks().filter(|task| task.job.is_some()).count();
            assert!(status.maintenance.job.is_none() || jobs == 1, "maintenance runs alone");
        }
        let jobs: Vec<_> = decision.status.all_tasks().filter_map(|task| task.job.as_ref()).collect();
        self.running.retain(|id, _| jobs.iter().any(|job| job.id == *id));
        for job in jobs {
            let Some(start) = decision.starts.remove(&job.id) else { continue };
            let name = other_name(&start.job).map(|name| format!(" @{name}")).unwrap_or_default();
            let line = format!("{} {}{name}", job.node, describe(&start.job.task));
            let duration = self.slow.filter(|slow| line.contains(slow.0)).map_or("1s", |slow| slow.1);
            self.running.insert(job.id.clone(), (line.clone(), start.job, self.now + span(duration)));
            self.log.push(line);
        }
        if decision.status == self.status() {
            return Some(decision.requeue_at);
        }
        self.put(config_key(), json!({"status": null}));
        self.put(config_key(), json!({"status": decision.status}));
        None
    }

    fn execute(&mut self, line: &str, job: Job) -> Result<Outcome, Cause> {
        let Some(name) = other_name(&job).map(str::to_owned) else {
            return self.execute_here(line, job, None);
        };
        let first = std::mem::replace(&mut self.repository, self.others.remove(&name));
        let first_id = std::mem::replace(&mut self.repository_id, format!("{name:0>64}").leak());
        let outcome = self.execute_here(line, job, first.as_deref());
        self.others.extend(std::mem::replace(&mut self.repository, first).map(|snapshots| (name, snapshots)));
        self.repository_id = first_id;
        outcome
    }

    fn execute_here(&mut self, line: &str, job: Job, first: Option<&[Snapshot]>) -> Result<Outcome, Cause> {
        let Job { task, known_id, source, .. } = job;
        if let Some((_, cause)) = self.fault.as_ref().filter(|fault| line.contains(fault.0)) {
            return Err(cause.clone());
        }
        if matches!(task, Task::Open { init: true } | Task::Try) {
            self.repository.get_or_insert_default();
        }
        let snapshots = self.repository.as_mut().ok_or(Cause::new(Reason::NotFound, "no config file"))?;
        let mut outcome = Outcome::default();
        if let Task::Copy { ids } = &task {
            let source = first.filter(|_| source.is_some()).ok_or(Cause::new(Reason::Failed, "no source"))?;
            for snapshot in source.iter().filter(|it| ids.iter().any(|id| it.id.starts_with(id))) {
                let copy = Snapshot { id: snapshot.id.replacen('0', "c", 1), ..snapshot.clone() };
                snapshots.extend((!snapshots.contains(&copy)).then_some(copy));
            }
            outcome.source_snapshots = source.to_vec();
        }
        (outcome.repository_id, outcome.snapshots) = (self.repository_id.to_owned(), snapshots.clone());
        outcome.snapshots.retain(|_| {
            !matches!(task, Task::Open { .. }) || known_id.as_deref() != Some(self.repository_id)
        });
        outcome.snapshots.sort_by_key(|it| it.time.0);
        if let Task::Forget { ids, .. } = task {
            snapshots.retain(|it| !ids.contains(&it.id));
        } else if task == Task::Measure {
            outcome.repository_bytes = Some(self.size);
        } else if let Task::Check { read_data: Some(_) } = task {
            if self.rot.is_some() {
                return Err(Cause::new(Reason::Damaged, "the repository is damaged"));
            }
        } else if let Task::Repair(request) = task {
            outcome.damage = self.rot.as_mut().and_then(|rot| rot.repair(&request, snapshots));
            self.rot.take_if(|rot| rot.is_removed && outcome.damage.is_none());
        } else if let Task::StoreServer { tags, .. } = task {
            outcome.saved.push(self.save(tags, true));
        } else if let Task::Backup(backup) = task {
            for claim in backup.claims {
                self.rot.take_if(|rot| rot.is_removed && rot.lost.is_none() && rot.volume == claim.volume);
                let mut tags = backup.tags.clone();
                (tags.claim, tags.volume, tags.excluded) = (claim.claim, claim.volume, claim.excluded);
                self.save(tags.clone(), false);
                outcome.saved.push(self.save(tags, true));
            }
        }
        Ok(outcome)
    }

    fn save(&mut self, mut tags: Tags, complete: bool) -> Saved {
        self.snapshots_made += 1;
        tags.complete = complete;
        let mut saved =
            Saved::new(tags.claim.clone(), format!("{:08}", self.snapshots_made), Time(self.now), 1);
        saved.on_same_disk = self.on_same_disk == Some(tags.volume.as_str());
        let tree = saved.snapshot.clone();
        let snapshot = Snapshot { tree, ..Snapshot::new(saved.snapshot.repeat(8), Time(self.now), tags) };
        self.repository.as_mut().unwrap().push(snapshot);
        saved
    }

    /// The days of a volume's snapshots, as `MM-DD`.
    fn days(&self, volume: &str, complete: bool) -> Vec<String> {
        let all = self.repository.iter().flatten();
        let own = all.filter(|it| it.tags.volume == volume && it.tags.complete == complete);
        own.map(|it| it.time.0.strftime("%m-%d").to_string()).collect()
    }
}

fn other_name(job: &Job) -> Option<&str> {
    job.repository.location.split_once(".test")?.0.rsplit('/').next()
}

fn describe(task: &Task) -> String {
    match task {
        Task::Open { init } => (if *init { "open or init" } else { "open" }).to_owned(),
        Task::Backup(backup) => backup.claims.iter().map(|it| &*it.volume).collect::<Vec<_>>().join("+"),
        Task::StoreServer { .. } => "server".to_owned(),
        Task::Try => "try".to_owned(),
        Task::Copy { ids } => format!("copy {}", ids.len()),
        Task::Measure => "measure".to_owned(),
        Task::Check { read_data } => {
            read_data.as_ref().map_or("check".to_owned(), |part| format!("check {part}"))
        }
        Task::Repair(repair) => {
            repair.read_data.as_ref().map_or("repair".to_owned(), |part| format!("repair {part}"))
        }
        Task::Forget { prune, .. } => (if *prune { "prune" } else { "forget" }).to_owned(),
        Task::Restore(_) => panic!("the leader restores nothing"),
    }
}

fn count(log: &[String], text: &str) -> usize {
    log.iter().filter(|line| line.contains(text)).count()
}
