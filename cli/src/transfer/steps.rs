//! The steps of a move that has passed its checks: copy ahead, keep pods away, copy the rest, commit.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use litek8s_daemon::errln;
use litek8s_protocol::local_path::transfer::{Location, RENEW_TIMEOUT, Step};
use tokio::time::{sleep, timeout};

use super::direct::{self, Direct, Failed};
use super::volume::Volume;
use super::{RETRY_INTERVAL, copy, pods, suspend, undo};
use crate::agent::Busy;
use crate::bind::{self, Claim};
use crate::interrupt::Interrupt;

/// How soon a copy ends after another command has cancelled it.
const CANCEL_INTERVAL: Duration = Duration::from_secs(2);
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
const ENDED: &str = "another command or the server has ended this move";

pub(super) struct Steps<'a> {
    pub(super) client: &'a Client,
    pub(super) interrupt: &'a Interrupt,
    pub(super) claim: &'a Claim,
    pub(super) target: Location<'a>,
    pub(super) evict: bool,
}

impl Steps<'_> {
    /// Fails if a pod is in the way, or could not follow.
    pub(super) async fn check_pods(&self) -> Result<()> {
        pods::check_fit(self.client, self.claim, &bind::node(self.client, self.target.node).await?).await?;
        pods::check(self.client, self.claim, self.evict).await
    }

    /// After a failure the pods can start on the source, or the error says that they cannot.
    pub(super) async fn run(&self, volume: &mut Volume) -> Result<()> {
        let mut direct = match Direct::connect(self.client, self.claim, volume, self.target).await? {
            Ok(direct) => Some(direct),
            Err(obstacle) => {
                errln!(
                    "warning: the files pass through the server and this command, and the PVC's pods \
                     wait for the whole copy: {obstacle}"
                );
                None
            }
        };
        let _deferred = self.interrupt.defer().await;
        if let Err(error) = self.copy(volume, direct.as_mut()).await {
            return self.fail(volume, error, direct.is_some()).await;
        }
        match self.commit(volume, direct.as_mut()).await {
            // The copy may have its name, and is about to be outdated.
            Err(error) => self.fail(volume, error, false).await,
            Ok(()) => Ok(()),
        }
    }

    /// Only the first step.
    pub(super) async fn prepare(&self, volume: &mut Volume) -> Result<()> {
        ensure!(
            volume.target().is_none(),
            "{} is being moved: finish that move, or pass --cancel",
            self.claim
        );
        let direct = Direct::connect(self.client, self.claim, volume, self.target).await?;
        let mut direct =
            direct.map_err(|obstacle| anyhow!("failed to copy the data in advance: {obstacle}"))?;
        let _deferred = self.interrupt.defer().await;
        match self.copy_ahead(volume, &mut direct).await {
            Err(error) => self.fail(volume, error, true).await,
            Ok(()) => Ok(()),
        }
    }

    async fn fail(&self, volume: &mut Volume, error: anyhow::Error, may_resume: bool) -> Result<()> {
        let Self { client, claim, target, .. } = *self;
        let error = match may_resume && !error.is::<Failed>() {
            true => suspend(volume, claim, error).await,
            false => undo(client, volume, claim, error).await,
        };
        // Unless another command has taken the copy over.
        if matches!(timeout(CANCEL_INTERVAL, volume.refresh()).await, Ok(Ok(())))
            && volume.target() != Some(target)
        {
            direct::stop(client, target.node, &volume.name).await;
        }
        Err(error)
    }

    async fn copy_ahead(&self, volume: &mut Volume, direct: &mut Direct<'_>) -> Result<()> {
        volume.prepare(self.target).await?;
        supervise(volume, self.interrupt, direct.reach(Step::Ahead(Timestamp::now().to_string()))).await
    }

    async fn copy(&self, volume: &mut Volume, mut direct: Option<&mut Direct<'_>>) -> Result<()> {
        if let Some(direct) = direct.as_mut().filter(|_| volume.target().is_none()) {
            self.copy_ahead(volume, direct).await?;
            // Hours may have passed.
            supervise(volume, self.interrupt, self.check_pods()).await?;
        }
        ensure!(volume.is_still_moving().await?, ENDED);
        volume.hold(self.target).await?;
        let rest = async {
            if self.evict {
                pods::evict(self.client, self.claim).await?;
            }
            match direct {
                Some(direct) => direct.reach(Step::Last(volume.started())).await,
                None => self.relay(volume).await,
            }
        };
        supervise(volume, self.interrupt, rest).await
    }

    async fn commit(&self, volume: &mut Volume, direct: Option<&mut Direct<'_>>) -> Result<()> {
        if let Some(direct) = direct {
            ensure!(volume.is_still_moving().await?, ENDED);
            supervise(volume, self.interrupt, direct.reach(Step::Publish(volume.started()))).await?;
        }
        volume.commit().await
    }

    async fn relay(&self, volume: &Volume) -> Result<()> {
        let mut reported = String::new();
        loop {
            match copy::run(self.client, volume, self.claim).await {
                Err(error) if error.is::<Busy>() => {
                    pods::check_ending(self.client, self.claim).await?;
                    let cause = error.root_cause().to_string();
                    if cause != reported {
                        errln!("waiting: {cause}");
                    }
                    reported = cause;
                }
                result => return result,
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Runs `work` until a signal comes, or the move is no longer this command's.
async fn supervise(
    volume: &Volume,
    interrupt: &Interrupt,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    tokio::select! {
        biased;
        () = interrupt.requested() => bail!("interrupted"),
        result = work => result,
        () = renew(volume.clone()) => bail!(ENDED),
    }
}

/// Renews the volume's hold, if it has one. Returns when the volume is no longer in its present step.
async fn renew(mut volume: Volume) {
    let mut renewed = Instant::now();
    loop {
        sleep(CANCEL_INTERVAL).await;
        let turn = async {
            let is_moving = volume.is_still_moving().await?;
            if is_moving && volume.target().is_some() && renewed.elapsed() >= RENEW_INTERVAL {
                volume.renew().await?;
                renewed = Instant::now();
            }
            anyhow::Ok(is_moving)
        };
        if let Ok(Ok(false)) = timeout(RENEW_TIMEOUT / 3, turn).await {
            return;
        }
    }
}
