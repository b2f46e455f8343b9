//! Carries out a plan. It checks the cluster's health after each step, and stops at the first failure. Only a rebuild
//! goes on after an agent or a volume has failed, because the other applications are down until it ends.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use litek8s_daemon::{errln, outln};
use serde_json::json;
use tokio::time::Instant;

use crate::api::{self, Api};
use crate::arguments::{arguments, former_settings, unfinished_record};
use crate::facts::Facts;
use crate::file::{RegistryFiles, Role};
use crate::health::{Expected, retry};
use crate::host::Host;
use crate::objects::Objects;
use crate::plan::{Install, Kind, Plan, RegistriesChange, Situation};
use crate::recovery::{self, Recovery};
use crate::session::{Lost, join};
use crate::survey::Survey;
use crate::{nodes, tokens};

pub(crate) struct Steps<'a, 'f> {
    pub(crate) survey: &'a mut Survey<'f>,
    /// As it was when the plan was made.
    pub(crate) situation: Situation<'a>,
    pub(crate) plan: &'a Plan,
    pub(crate) recovery: Option<&'a Recovery>,
    pub(crate) registries: Option<&'a RegistryFiles>,
    pub(crate) objects: &'a Objects,
    /// What a rebuild could not do, in sentences for the owner.
    pub(crate) missing: &'a mut Vec<String>,
}

impl Steps<'_, '_> {
    /// `api` is `None` if the plan begins by starting the API.
    pub(crate) async fn run(mut self, api: Option<Api>) -> Result<Api> {
        self.write_registries().await?;
        let mut api = match api {
            Some(api) => api,
            None => self.start().await?,
        };
        let snapshot = if self.plan.takes_snapshot { Some(save_snapshot(&api).await?) } else { None };
        for install in &self.plan.in_turn {
            if install.leaves_quorum && api.index == install.machine {
                api = self.survey.connect(Some(install.machine)).await?;
            }
            let done = self.restart(install, &mut api).await;
            let done = done.map_err(|error| self.with_way_back(error, install, snapshot.as_deref()));
            if self.situation.role(install).votes() { done? } else { self.unless_rebuilding(done)? }
        }
        let joined = self.join_agents(&api).await;
        self.unless_rebuilding(joined)?;
        if self.plan.installs().any(|it| it.kind.needs_token() && !self.situation.role(it).votes()) {
            tokens::delete_all(&api).await?;
        }
        let changed = self.change_nodes(&api).await;
        self.unless_rebuilding(changed)?;
        if let Some(recovery) = self.recovery.filter(|_| self.plan.restores_claims) {
            let running = self.situation.reachable().map(|(_, machine, _)| machine.name.clone()).collect();
            let left = recovery.restore_claims(&api, running).await.map(|left| self.missing.extend(left));
            self.unless_rebuilding(left)?;
        }
        if self.plan.confirms {
            let reply = api.litek8s("restore confirm --yes").await?;
            recovery::print_warnings(&reply.errors);
            outln!("confirmed the restore; backups resume");
            recovery::warn_of_lost_flags(&api).await;
        }
        // After the volumes have been restored, so that no application starts on an empty one.
        let applied = self.objects.apply(&api, self.plan).await;
        self.unless_rebuilding(applied)?;
        Ok(api)
    }

    /// Passes a failure on, unless the cluster is being rebuilt. Then the failure goes into the final list.
    fn unless_rebuilding(&mut self, result: Result<()>) -> Result<()> {
        match result {
            Err(error) if self.plan.confirms => {
                errln!("warning: {error:#}");
                self.missing
                    .push(format!("{error:#}\nWhen you have fixed the cause, run this command again"));
                Ok(())
            }
            result => result,
        }
    }

    async fn start(&mut self) -> Result<Api> {
        let indexes: Vec<usize> = self.plan.start.iter().map(|install| install.machine).collect();
        self.install_together(&self.plan.start, None).await?;
        self.survey.refresh(&indexes).await?;
        let (api, state) = retry("the API", async || self.survey.look_at_cluster().await).await?;
        // Only now can the machines that survived be compared with a restored cluster.
        self.survey.check_identities(Some((api.index, &state)))?;
        Ok(api)
    }

    /// Runs one step on a cluster that is up, and waits until it is healthy again.
    async fn restart(&mut self, install: &Install, api: &mut Api) -> Result<()> {
        let machine = &self.situation.file.machines[install.machine];
        let restarted_node = (install.kind != Kind::Join).then_some(machine.name.as_str());
        let mut expected = Expected::as_now(api, &self.watched(), restarted_node).await?;
        if install.leaves_quorum {
            self.survey.host(install.machine)?.say("leaving the servers and witnesses");
            api.litek8s(&format!("server remove {}", machine.name)).await?;
            expected.members.remove(&machine.name);
            retry("the removal", async || {
                ensure!(!api.state().await?.members.contains_key(&machine.name), "it is still a member");
                Ok(())
            })
            .await?;
        }
        self.install_together(std::slice::from_ref(install), Some(api)).await?;
        self.survey.refresh(&[install.machine]).await?;
        if api.index == install.machine {
            // Its port or its kubeconfig may have changed.
            *api = retry("the API", async || self.survey.connect(None).await).await?;
        }
        self.expect(install, &mut expected);
        expected.wait(api).await.with_context(|| format!("after the step on {}", machine.name))
    }

    async fn join_agents(&mut self, api: &Api) -> Result<()> {
        if self.plan.together.is_empty() {
            return Ok(());
        }
        self.install_together(&self.plan.together, Some(api)).await?;
        let mut expected = Expected::default();
        self.plan.together.iter().for_each(|install| self.expect(install, &mut expected));
        expected.wait(api).await
    }

    /// The machines whose health matters. The status of one that is off or reinstalled can still be an old one.
    fn watched(&self) -> BTreeSet<String> {
        let installed = self.survey.facts.iter().zip(&self.situation.file.machines);
        let installed = installed.filter(|(facts, _)| facts.as_ref().is_some_and(|it| it.role().is_some()));
        installed.map(|(_, machine)| machine.name.clone()).collect()
    }

    fn expect(&self, install: &Install, expected: &mut Expected) {
        let machine = &self.situation.file.machines[install.machine];
        let facts = self.survey.facts[install.machine].as_ref();
        if machine.role.votes() {
            expected.members.insert(machine.name.clone());
        }
        if machine.role == Role::Agent || facts.is_some_and(Facts::runs_agent) {
            expected.restarted.insert(machine.name.clone());
        }
        expected.version.clone_from(&self.situation.release.version);
    }

    /// The machines all have the same role if they need a token.
    async fn install_together(&self, installs: &[Install], api: Option<&Api>) -> Result<()> {
        let token = match api.zip(installs.iter().find(|install| install.kind.needs_token())) {
            Some((api, install)) => Some(tokens::for_role(api, self.situation.role(install)).await?),
            None => None,
        };
        let indexes: Vec<usize> = installs.iter().map(|install| install.machine).collect();
        let run = async |index: usize, host: &Host| {
            let install =
                installs.iter().find(|install| install.machine == index).context("it has no step")?;
            let facts = self.situation.facts[index].as_ref().context("it is unreachable")?;
            let (started, mut commands) = (Instant::now(), vec!["each".to_owned()]);
            host.say(install.reasons.join("; "));
            if let Some(recovery) = self.recovery.filter(|_| install.kind == Kind::Restore) {
                commands.extend(recovery.prepare(self.survey, &self.situation, index, "--yes").await?);
            }
            if let Some((api, token)) = api.zip(token.as_ref()) {
                if !facts.data.contains(&Role::Agent) {
                    free_name(api, &host.name).await?;
                }
                host.save_secret("token", token.as_bytes()).await?;
            }
            commands.extend(self.commands(install, facts, api.map_or(index, |api| api.index))?);
            let installed = host.run("installing", &commands).await;
            installed.map_err(|error| {
                if error.is::<Lost>() { error } else { error.context("the installer failed") }
            })?;
            host.say(format_args!("done after {} s", started.elapsed().as_secs()));
            Ok(())
        };
        self.survey.on_each(&indexes, run).await.map(drop)
    }

    /// The commands of a step's job.
    fn commands(&self, install: &Install, facts: &Facts, server: usize) -> Result<Vec<String>> {
        let (role, record) = (self.situation.role(install), self.situation.record(install.machine, facts));
        let installer = ["installer".to_owned(), record.archive.clone()];
        let mut commands =
            vec![join(&["write_record", &unfinished_record(&record, install, facts).to_json()])?];
        if install.has_stale_data {
            let directory = facts.directories.get(&role).context("it has no data directory")?;
            commands.push(join(&["set_aside", role.name(), directory])?);
        }
        commands.push(join(&[&installer[..], &arguments(&self.situation, install, facts, server)].concat())?);
        let former = former_settings(&record, facts);
        if !former.is_empty() {
            let function = ["reset_inherited".to_owned(), record.archive.clone(), role.to_string()];
            commands.push(join(&[&function[..], &former].concat())?);
        }
        // An agent beside a server or witness shares its binary, and so must be restarted with it.
        if role.votes() && install.kind == Kind::Update && facts.services.contains_key(&Role::Agent) {
            commands.push(join(&[&installer[..], &[Role::Agent.to_string()]].concat())?);
        }
        commands.push(join(&["write_record", &record.to_json(), role.name()])?);
        Ok(commands)
    }

    async fn write_registries(&self) -> Result<()> {
        let changes = BTreeMap::from_iter(self.plan.registries.iter().copied());
        let write = async |index: usize, host: &Host| {
            host.say(changes[&index].reason());
            nodes::write_registries(
                host,
                self.registries.filter(|_| changes[&index] != RegistriesChange::Remove),
            )
            .await
        };
        self.survey.on_each(&Vec::from_iter(changes.keys().copied()), write).await.map(drop)
    }

    async fn change_nodes(&self, api: &Api) -> Result<()> {
        for change in &self.plan.nodes {
            let machine = &self.situation.file.machines[change.machine];
            let changed = nodes::change(api, machine, change).await;
            changed.with_context(|| format!("{}: failed to set its labels and taints", machine.name))?;
            outln!("{}: {}", machine.name, change.reasons.join("; "));
        }
        Ok(())
    }

    fn with_way_back(
        &self,
        error: anyhow::Error,
        install: &Install,
        snapshot: Option<&str>,
    ) -> anyhow::Error {
        // After an earlier failure, this machine has the new binary already, and only the others show the old version.
        let versions = self.situation.reachable().filter(|(_, _, facts)| facts.role().is_some());
        let mut older = versions.map(|(_, _, facts)| &facts.version);
        let older = older.find(|it| !it.is_empty() && self.situation.release.compare(it).is_lt());
        let Some(version) = older.filter(|_| install.kind == Kind::Update) else { return error };
        let mut text = format!(
            "{error:#}\nThe upgrade stopped here. To go back, set `release` to that of {version}, and run \
             `litek8s cluster apply --allow-downgrade`."
        );
        if self.situation.role(install) == Role::Server {
            let snapshot = snapshot.map_or_else(|| "from before the upgrade".to_owned(), str::to_owned);
            text += &format!(
                " If {version} refuses the server's data, stop the server and restore the snapshot {snapshot} with \
                 `litek8s restore cluster --snapshot FILE`. Changes to objects since that snapshot are then lost."
            );
        }
        anyhow::anyhow!(text)
    }
}

/// Returns where the snapshot is.
async fn save_snapshot(api: &Api) -> Result<String> {
    let facts = &api.facts;
    let file =
        format!("{}/upgrade-from-{}.snap", facts.server_file("snapshot-dir", "snapshots"), facts.version);
    let command = [
        "save_snapshot".to_owned(),
        file.clone(),
        facts.server_file("snapshot-passphrase-file", "secrets-encryption/snapshot-passphrase"),
        format!("https://{}", api::local_address(facts)),
        facts.server_file("server-token-file", "server-token"),
    ];
    let saved = api.host.run("taking a snapshot", &command).await;
    saved
        .with_context(|| format!("{}: failed to take a snapshot, so nothing was upgraded", api.host.name))?;
    api.host.say(format_args!("saved a snapshot of the cluster as {file}"));
    Ok(format!("{}:{file}", api.host.name))
}

/// Lets a new key join under a Node's name, as `litek8s restore cluster --lost` does. The Node keeps its labels and pods.
async fn free_name(api: &Api, name: &str) -> Result<()> {
    let path = format!("/api/v1/namespaces/kube-system/configmaps/litek8s-node.{name}");
    let patch = json!({"metadata": {"labels": {"litek8s.dev/node-uid": "lost"}}});
    api.patch(&path, &patch).await.context("failed to free its name")
}
