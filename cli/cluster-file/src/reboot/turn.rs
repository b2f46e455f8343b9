//! One machine's turn: it is emptied, rebooted and awaited. Its boot ID tells a repeated run where to continue.

use std::collections::BTreeSet;

use anyhow::{Context, Result, anyhow, ensure};
use kube::ResourceExt;
use litek8s_crds::names::ANNOTATION_DRAIN;
use litek8s_daemon::{errln, outln};
use tokio::time::Instant;

use super::baseline::{Baseline, Phase};
use super::objects::{Objects, is_cordoned};
use super::pods::{self, Departure};
use super::record::{Changes, Current, Record};
use super::{Options, Planned, evacuate, quorum};
use crate::api::Api;
use crate::health::{Expected, retry, retry_within};
use crate::session::Lost;
use crate::survey::Survey;

pub(super) struct Turn<'a, 'f> {
    pub(super) survey: &'a mut Survey<'f>,
    pub(super) api: &'a mut Api,
    pub(super) record: &'a mut Record,
    pub(super) options: &'a Options,
    pub(super) machine: &'a Planned,
}

impl Turn<'_, '_> {
    pub(super) async fn run(mut self) -> Result<()> {
        let began = Instant::now();
        let boot_id = self.await_boot(None).await?;
        let mut current = match self.record.current.clone() {
            Some(current) => current,
            None => self.observe(&boot_id).await?,
        };
        if current.boot_id == boot_id
            && let Err(error) = self.empty_and_reboot(&mut current).await
        {
            return Err(self.give_up(&current, error).await);
        }
        let boot_id = self.await_boot(Some(&current.boot_id)).await?;
        self.say("it has booted");
        self.await_services(&current.baseline, &boot_id).await?;
        evacuate::undo(self.api, &current).await?;
        current.changes = Changes::default();
        self.save(Some(&current)).await?;
        self.await_workloads(&current.baseline).await?;
        self.record.done.insert(current.name);
        self.save(None).await?;
        self.say(&format!("done after {} s", began.elapsed().as_secs()));
        Ok(())
    }

    fn say(&self, text: &str) {
        outln!("{}: {text}", self.machine.name);
    }

    async fn save(&mut self, current: Option<&Current>) -> Result<()> {
        self.record.current = current.cloned();
        self.record.save(self.api).await
    }

    async fn observe(&self, boot_id: &str) -> Result<Current> {
        let name = self.machine.name.clone();
        // The status of a machine that has just been switched off can still be an old one.
        let machines = self.survey.file.machines.iter().zip(&self.survey.facts);
        let watched = machines.filter(|(_, facts)| facts.is_some()).map(|(machine, _)| machine.name.clone());
        let healthy = Expected::as_now(self.api, &watched.collect(), None).await?;
        let baseline = Baseline::new(&Objects::read(self.api).await?, &name, healthy.members, healthy.nodes);
        Ok(Current { name, boot_id: boot_id.to_owned(), baseline, changes: Changes::default() })
    }

    async fn empty_and_reboot(&mut self, current: &mut Current) -> Result<()> {
        let Planned { index, name, pauses_api } = self.machine;
        self.await_quorum().await?;
        let objects = Objects::read(self.api).await?;
        if let Some(node) = objects.ready_node(name) {
            let departure = Departure::of(&objects, name, current.changes.has_cordoned);
            departure.check_budgets(self.options.ignore_budgets)?;
            current.changes.has_cordoned |= !is_cordoned(node);
            current.changes.has_drained_vips |=
                node.annotations().get(ANNOTATION_DRAIN).is_none_or(|it| it != "true");
            self.save(Some(current)).await?;
            self.say(&departure.describe().join("; "));
            evacuate::move_pods(self.api, current, &departure.unattainable, self.options.patience()).await?;
            evacuate::move_vips(self.api, current).await?;
        }
        let objects = Objects::read(self.api).await?;
        current
            .changes
            .unfenced
            .extend(pods::fenced(&objects, name, *pauses_api).iter().filter_map(|pod| pod.uid()));
        self.save(Some(current)).await?;
        evacuate::lift_fences(self.api, &current.changes.unfenced).await?;
        // Another server may have failed during the drain.
        self.await_quorum().await?;
        self.survey.reconnect(*index).await?;
        self.say("rebooting");
        match self.survey.host(*index)?.call(&["systemctl", "reboot"]).await {
            // The shutdown can end the connection before the reply has left.
            Err(error) if error.is::<Lost>() => Ok(()),
            result => result.map(drop).context("`systemctl reboot` failed"),
        }
    }

    /// The machine keeps running, so it gets its work back.
    async fn give_up(&mut self, current: &Current, error: anyhow::Error) -> anyhow::Error {
        let undone = async {
            // If another run has taken over, the changes are now that run's.
            self.api.host.call(&["true"]).await?;
            evacuate::undo(self.api, current).await?;
            self.save(None).await
        };
        if let Err(error) = undone.await {
            errln!(
                "warning: {} may still be cordoned, and fences lifted, until the next run: {error:#}",
                current.name
            );
        }
        error.context("it was not rebooted")
    }

    async fn await_quorum(&self) -> Result<()> {
        let Planned { name, pauses_api, .. } = self.machine;
        retry("the other servers", async || {
            let would_pause = quorum::pauses_api(&self.api.state().await?, name, None)?;
            ensure!(*pauses_api || !would_pause, "they would lose their quorum without {name}");
            Ok(())
        })
        .await
    }

    /// Waits until the machine answers with another boot ID than `earlier`, and returns that.
    async fn await_boot(&mut self, earlier: Option<&str>) -> Result<String> {
        let (index, name, survey) = (self.machine.index, &self.machine.name, &mut *self.survey);
        let awaited = format!("{name} to come back");
        let answered = retry_within(self.options.patience(), &awaited, async || {
            let boot_id = survey.boot_id(index).await.map_err(passing)?;
            ensure!(Some(boot_id.as_str()) != earlier, "it has not shut down yet");
            Ok(boot_id)
        });
        answered.await.map_err(|error| anyhow!("{error:#}. Look at its console"))
    }

    /// Connects to the API again, and waits for the machine's own server and node, and then for all others.
    async fn await_services(&mut self, baseline: &Baseline, boot_id: &str) -> Result<()> {
        let (index, name, survey) = (self.machine.index, &self.machine.name, &mut *self.survey);
        let others = survey.file.servers().filter(|it| *it != index && survey.facts[*it].is_some());
        let others = Vec::from_iter(others);
        *self.api = retry_within(self.options.patience(), &format!("litek8s on {name}"), async || {
            survey.reconnect(index).await.map_err(passing)?;
            let own = survey.facts[index].as_ref().and_then(|facts| facts.services.get(&facts.role()?));
            let is_missed = baseline.members.contains(name) && own.is_some_and(|service| !service.is_active);
            ensure!(!is_missed, "its service has not started");
            for &other in &others {
                // Any one server is enough, and `connect` names those that do not answer.
                drop(survey.reconnect(other).await);
            }
            let api = survey.connect(None).await?;
            let objects = Objects::read(&api).await?;
            let reported = objects.ready_node(name).and_then(|node| node.status.as_ref()?.node_info.as_ref());
            let is_back = reported.is_some_and(|system| system.boot_id == boot_id);
            ensure!(is_back || !baseline.nodes.contains(name), "its node is not Ready");
            Ok(api)
        })
        .await?;
        let mut expected = Expected::default();
        (expected.members, expected.nodes) = (baseline.members.clone(), baseline.nodes.clone());
        expected.wait(self.api).await
    }

    async fn await_workloads(&self, baseline: &Baseline) -> Result<()> {
        let mut lacked = BTreeSet::new();
        retry_within(self.options.patience(), "its workloads", async || {
            let objects = Objects::read(self.api).await?;
            let lacking = baseline.lacking(&objects, Phase::Rebooted);
            let mut problems =
                Vec::from_iter(lacking.union(&lacked).map(|it| format!("{it} lacks a ready pod")));
            lacked = lacking;
            let behind = baseline.unsettled_claims(&objects, Phase::Rebooted);
            problems.extend(behind.iter().map(|claim| format!("the standby of {claim} has not caught up")));
            ensure!(problems.is_empty(), "{}", problems.join("; "));
            Ok(())
        })
        .await
    }
}

/// A lost connection ends other waits. Around a reboot, it is no reason to give up.
fn passing(error: anyhow::Error) -> anyhow::Error {
    anyhow!("{error:#}")
}
