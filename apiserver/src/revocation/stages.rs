//! The leader's task that carries a [`Revocation`] out. A stage ends by what was observed; only the grace period is a
//! time, and it begins again under a new leader.

use std::sync::Arc;
use std::time::Duration;

use litek8s_cluster::encryption;
use litek8s_cluster::features::{self, CERTIFICATE_ROTATION, KEY_ROTATION};
use litek8s_cluster::record::Data;
use litek8s_daemon::pki::epoch_of;
use litek8s_machinery::status::Status;
use litek8s_store::Object;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::exposure;
use super::progress::{self, RECORD, WAITING};
use crate::api::Api;
use crate::authority::{Revocation, Stage, State};
use crate::endpoints::internal::Internal;
use crate::join::tokens;
use crate::request::{AUTHENTICATED, UserInfo};
use crate::{pki, servers};

const INTERVAL: Duration = Duration::from_millis(500);
/// The most names in a message.
const MAX_NAMES: usize = 5;
// Why each wait lasts, and what ends it.
const SILENT_MEMBER: &str =
    "no answer on its Raft port; a member that is down must be started, removed or also revoked";
const LATE_MEMBER: &str = "it still shows a certificate from before this step; if that lasts, check its log";
const OLD_CERTIFICATE: &str = "its agent has not connected with a certificate from the new CA; if that lasts, check \
    the agent's log and version, or use --skip NODE to continue without the node";
const OLD_TRUST: &str = "its agent has not confirmed that it distrusts the old CA; if that lasts, check the agent's \
    log and version, or use --skip NODE to continue without the node";
const OLD_TOKEN: &str = "its node has not fetched one, so the pod would lose access to the API; if that lasts, delete \
    the pod, or use --skip NODE to continue without all pods of the node";

/// Why a stage has not ended.
struct Pending(String);

impl From<Status> for Pending {
    fn from(status: Status) -> Self {
        Self(format!("failed and will be tried again: {}", status.message))
    }
}

fn wait_for(what: &str, names: &[String], advice: &str) -> Result<(), Pending> {
    if names.is_empty() {
        return Ok(());
    }
    let (shown, rest) = names.split_at(names.len().min(MAX_NAMES));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    Err(Pending(format!("waiting for {what} {}{more} ({advice})", shown.join(", "))))
}

/// Runs until `over`.
pub(crate) async fn run(api: Arc<Api>, term: u64, over: CancellationToken) {
    let is_running = |revocation: &&Revocation| revocation.stage != Stage::Done;
    let running = async {
        let (mut changed, mut entered) = (api.pki.changed.listen(), (None, Instant::now()));
        loop {
            if api.pki.trust().state.revocation.as_ref().filter(is_running).is_none() {
                changed.next().await;
                continue;
            }
            if let Ok(state) = pki::update(&api, |_| Ok(())).await
                && let Some(revocation) = state.revocation.as_ref().filter(is_running)
            {
                if entered.0 != Some((revocation.begun, revocation.stage)) {
                    entered = (Some((revocation.begun, revocation.stage)), Instant::now());
                    let machines: Vec<_> = revocation.machines.iter().map(|machine| &machine.name).collect();
                    tracing::info!(?machines, stage = ?revocation.stage, "revoking lost machines");
                }
                let pass = Pass { api: &api, term, state: &state, revocation, entered: entered.1 };
                let result = pass.run().await;
                let note = |record: &mut Data| match &result {
                    Ok(()) if revocation.stage > Stage::RetireKeys => record.clear(),
                    Ok(()) => drop(record.remove(WAITING)),
                    Err(Pending(why)) => drop(record.insert(WAITING.to_owned(), why.clone())),
                };
                if RECORD.reconcile(&api.replica, api.clock.now(), note).await.is_ok() && result.is_ok() {
                    continue;
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    };
    over.run_until_cancelled(running).await;
}

/// One attempt at a stage.
struct Pass<'a> {
    api: &'a Arc<Api>,
    term: u64,
    state: &'a State,
    revocation: &'a Revocation,
    /// When this leader first saw the stage.
    entered: Instant,
}

impl Pass<'_> {
    async fn run(&self) -> Result<(), Pending> {
        let Self { api, state, revocation, .. } = *self;
        match revocation.stage {
            Stage::ReplaceTokens => tokens::replace_all(api).await?,
            Stage::Remove => self.remove().await?,
            Stage::DistributeKeys => return self.distribute_keys().await,
            Stage::SwitchKeys => return self.switch_keys().await,
            Stage::AwaitRenewals => {
                self.await_members(state.since()).await?;
                self.await_nodes(state.since(), OLD_CERTIFICATE)?;
                let pods = progress::pods_with_old_tokens(api, &api.replica.view(), revocation);
                wait_for("new tokens of", &pods, OLD_TOKEN)?;
            }
            Stage::RetireKeys => return self.retire_keys().await,
            Stage::AwaitRetirement => {
                self.await_members(revocation.retired).await?;
                self.await_nodes(revocation.retired, OLD_TRUST)?;
                if let Some(keys) = &api.encryption {
                    encryption::rotate(keys, &api.replica, api.clock.now()).await?;
                }
            }
            Stage::AwaitEncryption => {
                if let Some(keys) = &api.encryption {
                    let members = encryption::pending(keys, &api.replica).await;
                    wait_for(
                        "member",
                        &members,
                        "it has not encrypted its files with the new key; see `litek8s secrets-encrypt status`",
                    )?;
                }
            }
            Stage::Done => {}
        }
        self.advance(|_| Ok(())).await
    }

    /// Ends the stage together with `change`, unless the state is no longer the one that it was judged by.
    async fn advance(&self, change: impl Fn(&mut State) -> anyhow::Result<()>) -> Result<(), Pending> {
        let updated = pki::update(self.api, |state| {
            if *state == *self.state {
                change(state).map_err(Status::internal)?;
                state.revocation.iter_mut().for_each(Revocation::advance);
            }
            Ok(())
        });
        Ok(updated.await.map(drop)?)
    }

    async fn remove(&self) -> Result<(), Pending> {
        let (view, machines) = (self.api.replica.view(), &self.revocation.machines);
        let is_lost = |id: &String| machines.iter().any(|machine| machine.member.as_ref() == Some(id));
        for (name, entry) in exposure::members(self.api, &view).0 {
            if is_lost(&entry.id) {
                servers::remove(self.api, &name).await?;
            }
        }
        for secret in exposure::bootstrap_tokens(&view) {
            self.delete(&secret).await?;
        }
        for machine in machines {
            if let Some(node) = exposure::node(&view, &machine.name)
                && machine.node_uid.as_ref() == Some(&node.meta.uid)
            {
                self.delete(node).await?;
            }
        }
        let left = self.api.replica.members().into_iter().filter(|member| is_lost(&member.id.to_string()));
        wait_for(
            "the removal of",
            &left.map(|member| member.name).collect::<Vec<_>>(),
            "the leader has not yet taken it out of the Raft membership; see `litek8s server list`",
        )
    }

    async fn delete(&self, object: &Object) -> Result<(), Status> {
        let Self { api, term, .. } = *self;
        let served =
            api.registry.get("", "v1", &object.key.resource.resource).ok_or_else(Status::unknown_resource)?;
        let user = UserInfo::new("system:apiserver", [AUTHENTICATED]);
        Internal { api, user: &user, manager: "litek8s-apiserver", term }
            .delete(&served, object, "", false)
            .await
    }

    async fn distribute_keys(&self) -> Result<(), Pending> {
        let Self { api, term, state, .. } = *self;
        for feature in [CERTIFICATE_ROTATION, KEY_ROTATION] {
            features::activate(&api.replica, api.clock.now(), feature).await?;
        }
        api.pki.check_clock(api.clock.now().into())?;
        let (certificates, mut next) = (self.await_members(0).await?, state.clone());
        next.revocation.iter_mut().for_each(Revocation::advance);
        Ok(pki::distribute_keys(api, term, state, next, &certificates).await.map_err(Status::internal)?)
    }

    async fn switch_keys(&self) -> Result<(), Pending> {
        self.await_members(0).await?;
        let now = self.api.clock.now().into();
        self.api.pki.check_clock(now)?;
        let switch = |state: &mut State| {
            state.keys.sign_with_newest();
            state.revoke("system:admin");
            // Also during a rotation of the CA: the lost machine knew both.
            state.add_authority(&self.api.pki.read_identity("ca")?, now)
        };
        self.advance(switch).await
    }

    async fn retire_keys(&self) -> Result<(), Pending> {
        let seconds = self.revocation.grace_seconds;
        if self.entered.elapsed() < Duration::from_secs(seconds.into()) {
            return Err(Pending(format!("waiting {seconds} s for programs to read their new tokens")));
        }
        self.await_members(self.state.since()).await?;
        let retire = |state: &mut State| {
            state.keys.retire();
            state.finish_rotation();
            state.revocation.iter_mut().for_each(|revocation| revocation.retired = state.epoch);
            Ok(())
        };
        self.advance(retire).await
    }

    /// Waits until all servers have applied the state, and the witness has a certificate of `witness_epoch`. Returns the
    /// servers' certificates.
    async fn await_members(&self, witness_epoch: u32) -> Result<Vec<Vec<u8>>, Pending> {
        let (mut pending, mut certificates) =
            (exposure::members(self.api, &self.api.replica.view()).0, Vec::new());
        let mut late = Vec::new();
        for (member, der) in pki::member_certificates(self.api).await {
            let epoch = if member.witness { witness_epoch } else { self.state.epoch };
            if der.as_deref().map_or(0, epoch_of) >= epoch {
                pending.remove(&member.name);
                certificates.extend(der.filter(|_| !member.witness));
            } else if der.is_some() && pending.remove(&member.name).is_some() {
                late.push(member.name);
            }
        }
        wait_for("member", &pending.into_keys().collect::<Vec<_>>(), SILENT_MEMBER)?;
        wait_for("member", &late, LATE_MEMBER).map(|()| certificates)
    }

    fn await_nodes(&self, epoch: u32, reason: &str) -> Result<(), Pending> {
        let view = self.api.replica.view();
        let mut nodes = progress::nodes_before(&view, epoch);
        nodes.retain(|name| progress::is_awaited(&view, self.revocation, name));
        wait_for("node", &nodes, reason)
    }
}
