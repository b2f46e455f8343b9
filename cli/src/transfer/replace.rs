//! Rebinds several volumes as one, for `litek8s restore claim`. All are held before the first is switched, and a pod starts
//! only when none of its volumes is held. So it never sees old and new directories together, wherever the command ends.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client, ResourceExt};
use litek8s_podspec::claim_name;
use litek8s_protocol::local_path::transfer::Location;

use super::pods;
pub(crate) use super::target::default_folder;
use super::volume::Volume;
use crate::bind::{self, Claim};
use crate::inventory;

/// How long a node that was installed anew gets to correct the status of its pods.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);

/// A claim, and its volume as it was read.
#[derive(Clone)]
pub(crate) struct Bound {
    claim: Claim,
    volume: Volume,
}

impl Bound {
    pub(crate) async fn read(client: &Client, claim: &Claim) -> Result<Self> {
        let volume = Volume::of_claim(client, claim).await?;
        if let Some(target) = volume.target().filter(|target| *target != volume.location()) {
            bail!(
                "{claim} is being moved to {target}: finish that move, or run `litek8s volume move \
                 {claim} --cancel`"
            );
        }
        Ok(Self { claim: claim.clone(), volume })
    }

    pub(crate) fn location(&self) -> Location<'_> {
        self.volume.location()
    }

    pub(crate) fn generation(&self) -> u64 {
        self.volume.generation()
    }

    pub(crate) fn class(&self) -> Option<&str> {
        self.volume.class()
    }

    pub(crate) fn volume_name(&self) -> &str {
        &self.volume.name
    }

    pub(crate) fn is(&self, listed: &inventory::Volume) -> bool {
        listed.node == self.location().node && listed.path == Path::new(self.location().path)
    }

    /// The claim as a node's requests name it.
    pub(crate) fn job_claim(&self) -> litek8s_protocol::backup::Claim {
        let mut claim = litek8s_protocol::backup::Claim::default();
        (claim.claim, claim.volume) = (self.claim.to_string(), self.volume.name.clone());
        (claim.path, claim.generation) = (self.location().path.to_owned(), self.generation());
        claim
    }

    /// The pods that use the claim on a node.
    pub(crate) async fn pod_names(&self, client: &Client) -> Result<Vec<String>> {
        let is_placed = |pod: &&Pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
        Ok(self.pods(client).await?.iter().filter(is_placed).map(Pod::name_any).collect())
    }

    /// Fails if a pod has it mounted on `node`.
    async fn check_waiting(&self, client: &Client, node: &str) -> Result<()> {
        let deadline = Instant::now() + STATUS_TIMEOUT;
        while let Some(pod) = self.pods(client).await?.into_iter().find(|pod| has_started(pod, node)) {
            ensure!(
                Instant::now() < deadline,
                "the pod {} is still using the lost directory of {}: delete the pod, and run this again",
                pod.name_any(),
                self.claim
            );
            tokio::time::sleep(super::RETRY_INTERVAL).await;
        }
        Ok(())
    }

    async fn pods(&self, client: &Client) -> Result<Vec<Pod>> {
        pods::with_claim(&Api::namespaced(client.clone(), &self.claim.namespace), &self.claim, "").await
    }
}

/// What to do about the pods of the claims.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pods {
    Evict,
    /// The old directories are gone. A pod that waits for one gets the new one, and that of a deleted Node is collected.
    MayWait,
}

pub(crate) struct Replacement<'a> {
    pub(crate) client: &'a Client,
    /// Each with its new directory.
    pub(crate) volumes: Vec<(Bound, Location<'a>)>,
    pub(crate) pods: Pods,
}

impl Replacement<'_> {
    /// Fails if a pod is in the way, or could not follow. Changes nothing.
    pub(crate) async fn check(&self) -> Result<()> {
        for (bound, target) in &self.volumes {
            if target.node != bound.location().node {
                check_fit(self.client, &bound.claim, target.node).await?;
            }
            match self.pods {
                Pods::MayWait => bound.check_waiting(self.client, target.node).await?,
                Pods::Evict => pods::check(self.client, &bound.claim, true).await?,
            }
        }
        Ok(())
    }

    /// Fails if a pod's local claims would be parted. `all` are the cluster's volumes.
    pub(crate) async fn check_other_claims(&self, all: &[inventory::Volume]) -> Result<()> {
        for (bound, target) in &self.volumes {
            for pod in bound.pods(self.client).await? {
                let (name, volumes) =
                    (pod.name_any(), pod.spec.and_then(|spec| spec.volumes).unwrap_or_default());
                let lasting = volumes.iter().filter(|volume| volume.ephemeral.is_none());
                for other in lasting.filter_map(|volume| claim_name(&name, volume)) {
                    let other = format!("{}/{other}", bound.claim.namespace);
                    let stays_away = all.iter().any(|it| {
                        it.claim.as_ref() == Some(&other)
                            && it.phase.as_deref() == Some("Bound")
                            && it.node != target.node
                            && !self.volumes.iter().any(|(bound, _)| bound.is(it))
                    });
                    ensure!(
                        !stays_away,
                        "the pod {name} also needs {other}, which is not on {}: include that PVC in \
                         the command, or move or rebind it first",
                        target.node
                    );
                }
            }
        }
        Ok(())
    }

    pub(crate) async fn commit(mut self) -> Result<()> {
        let mut held = Vec::new();
        if let Err(mut error) = self.hold(&mut held).await {
            for Bound { claim, volume } in &mut held {
                error = super::undo(self.client, volume, claim, error).await;
            }
            return Err(error);
        }
        for (Bound { claim, volume }, target) in &mut self.volumes {
            let switched = volume.switch(*target, None).await;
            switched.with_context(|| format!("the pods of {claim} may wait until you run this again"))?;
        }
        Ok(())
    }

    /// Keeps new pods from the volumes, and ends the present ones. `held` gets those to release after a failure, which are
    /// not those that an interrupted command has held.
    async fn hold(&mut self, held: &mut Vec<Bound>) -> Result<()> {
        for (bound, _) in &mut self.volumes {
            let current = Bound::read(self.client, &bound.claim).await?;
            ensure!(
                current.location() == bound.location(),
                "another command has changed the directory of {} in the meantime",
                bound.claim
            );
            bound.clone_from(&current);
            let begun = bound.volume.begin(current.location()).await;
            begun
                .with_context(|| format!("the pods of {} may wait until you run this again", bound.claim))?;
            held.extend(current.volume.target().is_none().then(|| bound.clone()));
        }
        self.check().await?;
        if self.pods == Pods::Evict {
            for (bound, _) in &self.volumes {
                pods::evict(self.client, &bound.claim).await?;
            }
        }
        Ok(())
    }
}

/// Fails if the claim's pods could not run on `node`.
pub(crate) async fn check_fit(client: &Client, claim: &Claim, node: &str) -> Result<()> {
    pods::check_fit(client, claim, &bind::node(client, node).await?).await
}

/// Whether a pod has its volumes mounted on `node`.
fn has_started(pod: &Pod, node: &str) -> bool {
    let statuses =
        pod.status.iter().flat_map(|it| it.init_container_statuses.iter().chain(&it.container_statuses));
    pod.spec.as_ref().is_some_and(|spec| spec.node_name.as_deref() == Some(node))
        && statuses.flatten().filter_map(|status| status.state.as_ref()).any(|state| {
            let reason = state.waiting.as_ref().and_then(|waiting| waiting.reason.as_deref());
            state.running.is_some() || reason == Some("CrashLoopBackOff")
        })
}
