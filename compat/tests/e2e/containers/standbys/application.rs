//! The application of `application.yaml` under its client, and what a standby promises about its rows.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use litek8s_compat::{Cluster, within};
use litek8s_lab::Member;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::client::{Ack, Client};

/// It covers a lease's expiry, a failover and a database's recovery on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(180);

/// Where the rows are kept.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    /// In a text file of each claim.
    Files,
    /// In PostgreSQL and in SQLite.
    Databases,
}

/// What a PersistentVolume says about its standby.
#[derive(Debug, Deserialize)]
pub(super) struct Status {
    pub(super) node: String,
    pub(super) state: String,
    pub(super) moment: Option<Timestamp>,
    pub(super) message: String,
    /// Why it could not take over.
    pub(super) obstacle: String,
}

/// A copy that a failover has left behind.
#[derive(Debug, Deserialize)]
pub(super) struct Diverged {
    pub(super) node: String,
    pub(super) path: String,
    pub(super) moment: Timestamp,
}

pub(super) struct Application<'a> {
    pub(super) cluster: &'a Cluster,
    kind: &'static str,
    client: Client,
}

impl<'a> Application<'a> {
    /// On the first node, without a standby.
    pub(super) fn start(cluster: &'a Cluster, kind: Kind) -> Result<Self> {
        let (kind, image) = match kind {
            Kind::Files => ("files", "busybox"),
            Kind::Databases => ("databases", "postgres"),
        };
        cluster
            .kubectl
            .apply(&include_str!("application.yaml").replace("KIND", kind).replace("IMAGE", image))?;
        let app = Self { cluster, kind, client: Client::start(&cluster.lab) };
        app.await_all_rows_on(&super::NODE_1)?;
        Ok(app)
    }

    /// Both claims.
    pub(super) fn annotate(&self, annotation: &str) -> Result<()> {
        self.cluster.kubectl.ok(&["annotate", "--overwrite", "pvc/first", "pvc/second", annotation]).map(drop)
    }

    /// Asks for a standby and for automatic failover. Returns the standby's node.
    pub(super) fn protect(&self, max_loss: &str) -> Result<Member> {
        self.annotate("litek8s.dev/standby=true")?;
        self.annotate(&format!("litek8s.dev/standby-max-loss={max_loss}"))?;
        let fence =
            json!({"spec": {"template": {"metadata": {"annotations": {"litek8s.dev/fence": "true"}}}}});
        self.cluster.kubectl.ok(&["patch", "deployment/app", "--patch", &fence.to_string()])?;
        self.await_fence()?;
        self.await_standby()
    }

    pub(super) fn await_fence(&self) -> Result<()> {
        let reasons = r#"{.items[*].status.conditions[?(@.type=="litek8s.dev/Fenced")].reason}"#;
        self.explained(self.cluster.api().within(TIMEOUT).await_value(
            &["pods", "-lapp=app"],
            reasons,
            "Lease",
        ))
    }

    pub(super) fn shell(&self, script: &str) -> Result<String> {
        let pod = self.cluster.api().await_that(&["pods", "-lapp=app"], "one running pod", |list| {
            let is_running = |pod: &&Value| {
                pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null()
            };
            let pod =
                list["items"].as_array().into_iter().flatten().find(is_running).context("there is none")?;
            Ok(pod["metadata"]["name"].as_str().context("it has no name")?.to_owned())
        })?;
        self.cluster.kubectl.ok(&["exec", &pod, "--", "sh", "-ec", script])
    }

    pub(super) fn drain(&self, node: &Member) -> Result<()> {
        self.explained(self.cluster.kubectl.ok(&["drain", &node.to_string(), "--timeout=180s"]).map(drop))
    }

    /// Drains the application's node for as long as it takes to move to its standby, with all rows.
    pub(super) fn move_to(&self, standby: &Member) -> Result<()> {
        let node = self.await_ack()?.node;
        self.drain(&node)?;
        self.await_all_rows_on(standby)?;
        self.cluster.kubectl.ok(&["uncordon", &node.to_string()]).map(drop)
    }

    /// Waits until the standby has what was written so far, and returns its node.
    pub(super) fn await_standby(&self) -> Result<Member> {
        let now = Timestamp::now();
        let is_current = |status: &Status| status.state == "Following" && status.moment >= Some(now);
        self.await_status("a current standby", is_current)?.node.parse().map_err(anyhow::Error::msg)
    }

    /// Waits until both volumes have such a status, and name one node.
    pub(super) fn await_status(&self, what: &str, accepts: impl Fn(&Status) -> bool) -> Result<Status> {
        self.explained(self.cluster.api().within(TIMEOUT).await_that(&["pv"], what, |volumes| {
            let [first, second] = annotations::<Status>(volumes, "litek8s.dev/local-path-standby")?
                .try_into()
                .map_err(|found| anyhow::anyhow!("{found:?}"))?;
            ensure!(first.node == second.node && accepts(&first) && accepts(&second), "{first:?} {second:?}");
            Ok(first)
        }))
    }

    /// Those of both volumes.
    pub(super) fn diverged(&self) -> Result<Vec<Diverged>> {
        let lists = annotations::<Vec<Diverged>>(
            &self.cluster.api().get(&["pv"])?,
            "litek8s.dev/local-path-diverged",
        )?;
        Ok(lists.into_iter().flatten().collect())
    }

    /// Waits until further rows were written, and returns the last one.
    pub(super) fn await_writes(&self) -> Result<u64> {
        self.await_ack()?;
        Ok(self.await_ack()?.row)
    }

    /// The node that has acknowledged the last row.
    pub(super) fn writer(&self) -> Result<Member> {
        Ok(self.client.acks().last().context("no row was acknowledged")?.node.clone())
    }

    /// How many acknowledged rows there have to be.
    pub(super) fn row_count(&self) -> usize {
        self.client.acks().len()
    }

    /// Waits until `node` takes rows, and checks that it has every row that was ever acknowledged, by any node.
    pub(super) fn await_all_rows_on(&self, node: &Member) -> Result<()> {
        self.await_ack_that(&format!("a row on {node}"), |ack| ack.node == *node)?;
        let (missing, _) = self.missing()?;
        ensure!(missing.is_empty(), "{} acknowledged rows are missing: {missing:?}", missing.len());
        Ok(())
    }

    /// Waits until another node than `old` takes rows, and returns it. Only rows that `old` has acknowledged after the
    /// stated moment may be missing. The two nodes must not have written in turns.
    pub(super) fn await_failover(&self, old: &Member) -> Result<Member> {
        let new = self.await_ack_that("a row on another node", |ack| ack.node != *old)?.node;
        let moment = self.forget_lost_rows(old)?;
        let acks = self.client.acks();
        let turns = Vec::from_iter(acks.iter().filter(|ack| ack.time >= moment).map(|ack| &ack.node));
        ensure!(
            !turns.iter().skip_while(|node| ***node != new).any(|node| *node == old),
            "two writers: {turns:?}"
        );
        Ok(new)
    }

    /// Checks the loss of the last failover, which later checks then accept. Returns its stated moment.
    pub(super) fn forget_lost_rows(&self, old: &Member) -> Result<Timestamp> {
        let copies = self.diverged()?;
        let moment = copies.iter().map(|copy| copy.moment).max().context("no failover is recorded")?;
        let latest = copies.iter().filter(|copy| copy.moment == moment && copy.node == old.to_string());
        ensure!(latest.count() == 2, "both volumes must have one moment: {copies:?}");

        let (missing, first) = self.missing()?;
        let promised = Vec::from_iter(missing.iter().filter(|ack| ack.time < moment || ack.node != *old));
        ensure!(promised.is_empty(), "the standby of {moment} lacks {promised:?}");
        let torn = missing.iter().filter(|ack| first.contains(&ack.row)).count();
        ensure!(torn <= 1, "the volumes are of different moments: {torn} rows are only in the first");

        let lost = BTreeSet::from_iter(missing.iter().map(|ack| ack.row));
        let mut acks = self.client.acks();
        // A lost row after the new node's first one shows a second writer, so the caller gets to see it.
        let takeover = acks.iter().find(|ack| ack.time >= moment && ack.node != *old).map(|ack| ack.time);
        acks.retain(|ack| !lost.contains(&ack.row) || takeover.is_some_and(|time| ack.time > time));
        println!("the failover from {old} has lost {} rows after {moment}", lost.len());
        Ok(moment)
    }

    /// Accepts that `old`, which no fence has stopped, has kept writing to its own copy until now.
    pub(super) fn forget_rows_since(&self, old: &Member, moment: Timestamp) {
        self.client.acks().retain(|ack| ack.node != *old || ack.time < moment);
    }

    /// The acknowledged rows that a claim lacks, and the rows of the first claim. The data has passed its checks.
    fn missing(&self) -> Result<(Vec<Ack>, BTreeSet<u64>)> {
        let acks = self.client.acks().clone();
        // The pod's status can be behind its first row.
        let output =
            within(TIMEOUT, "the rows", || self.shell(&format!("sh -e /scripts/{}-rows", self.kind)))?;
        let rows = |line: &str| line.split_whitespace().map(str::parse).collect::<Result<BTreeSet<u64>, _>>();
        let (second, first) = output.split_once('\n').with_context(|| output.clone())?;
        let (second, first) = (rows(second)?, rows(first)?);
        ensure!(second.is_subset(&first), "the second volume is ahead by {:?}", second.difference(&first));
        Ok((acks.into_iter().filter(|ack| !second.contains(&ack.row)).collect(), first))
    }

    fn await_ack(&self) -> Result<Ack> {
        self.await_ack_that("another row", |_| true)
    }

    /// Waits for an acknowledgement after this call.
    fn await_ack_that(&self, what: &str, accepts: impl Fn(&Ack) -> bool) -> Result<Ack> {
        let now = Timestamp::now();
        self.explained(within(TIMEOUT, what, || {
            let acks = self.client.acks();
            let found = acks.iter().rev().take_while(|ack| ack.time > now).find(|ack| accepts(ack));
            found.cloned().with_context(|| format!("the last one is {:?}", acks.last()))
        }))
    }

    fn explained<T>(&self, result: Result<T>) -> Result<T> {
        result.with_context(|| {
            let get = |arguments: &[&str]| self.cluster.kubectl.ok(arguments).unwrap_or_default();
            get(&["get", "nodes,pods,events", "-owide"]) + &get(&["describe", "pv"])
        })
    }
}

/// The parsed annotation of each object that has it.
fn annotations<T: DeserializeOwned>(list: &Value, key: &str) -> Result<Vec<T>> {
    let objects = list["items"].as_array().into_iter().flatten();
    let texts = objects.filter_map(|object| object["metadata"]["annotations"][key].as_str());
    texts.map(|text| serde_json::from_str(text).with_context(|| text.to_owned())).collect()
}
