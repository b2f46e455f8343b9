//! `litek8s volume move` to the node of the volume's standby. The server switches the volumes, and only the last changes are
//! copied. The command asks for that, and evicts the pods.

use anyhow::{Context, Result, anyhow, bail, ensure};
use kube::{Client, ResourceExt};
use litek8s_daemon::{errln, outln};
use litek8s_doctor::inspect::{Snapshot, Standby};
use litek8s_protocol::local_path::standby::{ANNOTATION, REQUEST, Request, State};
use tokio::time::{sleep, timeout};

use super::volume::Volume;
use super::{Move, RETRY_INTERVAL, UNDO_TIMEOUT, pods};
use crate::bind::{self, Claim};
use crate::interrupt::Interrupt;
use crate::progress::Meter;
use crate::standby::Takeover;

/// Moves the volume, and all that share a pod with it, to their standbys on `node`.
pub(super) async fn run(
    client: &Client,
    interrupt: &Interrupt,
    flags: &Move,
    standby: &Standby,
    node: &str,
) -> Result<()> {
    let claim = &flags.claim;
    ensure!(
        standby.location().is_some_and(|it| flags.is_asked_for(it)),
        "{claim} has its standby on {node}: run this without --folder, or first remove the standby with \
         {ANNOTATION}=false"
    );
    wait_for_first_copy(client, claim).await?;
    let cluster = Snapshot::read_objects(client).await;
    let group = cluster.volume_of(&claim.to_string()).and_then(|volume| cluster.failover(volume));
    let group = group.filter(|it| it.target == node).with_context(|| {
        format!("the standby of {claim} on {node} has no complete copy: see `litek8s doctor`")
    })?;
    ensure!(
        !group.is_source_lost(),
        "a move needs {}, which does not answer. To start from the standby without the last changes, run \
         `litek8s restore claim {claim}`",
        group.source
    );
    if flags.prepare {
        outln!("{node} has a standby copy: run this without --prepare to move the volume");
        return Ok(());
    }
    let claims: Result<Vec<Claim>, String> = group.claims().into_iter().map(Claim::parse).collect();
    let (claims, target) = (claims.map_err(|cause| anyhow!(cause))?, bind::node(client, node).await?);
    for claim in &claims {
        pods::check_fit(client, claim, &target).await?;
        pods::check(client, claim, flags.evict).await?;
    }
    let volumes = group.members.iter().map(|it| it.volume.as_str()).collect();
    let takeover =
        Takeover { client, volumes, request: Request { node: node.to_owned(), is_failover: false } };
    errln!("handing {} over to the standby on {node}", group.claims().join(" and "));
    let _deferred = interrupt.defer().await;
    let result = tokio::select! {
        biased;
        () = interrupt.requested() => Err(anyhow!("interrupted")),
        result = hand_over(&takeover, &claims, flags.evict) => result,
    };
    if let Err(error) = result {
        match timeout(UNDO_TIMEOUT, takeover.withdraw()).await {
            Ok(Ok(())) => {
                bail!("{error:#}\nThe request is withdrawn; `litek8s volume list` shows where {claim} is")
            }
            _ => bail!("{error:#}\nRun this again to continue, or `litek8s volume move {claim} --cancel`"),
        }
    }
    for claim in &claims {
        outln!("{claim} is on {node}");
    }
    Ok(())
}

/// The pods keep running meanwhile, as in any move.
async fn wait_for_first_copy(client: &Client, claim: &Claim) -> Result<()> {
    let (mut volume, mut meter) = (Volume::of_claim(client, claim).await?, Meter::new());
    while let Some(standby) = volume.standby().filter(|it| it.state == State::Copying) {
        meter.show(format!("{claim}: waiting for the standby's first copy {}", standby.message).trim_end());
        sleep(RETRY_INTERVAL).await;
        volume.refresh().await?;
    }
    Ok(())
}

async fn hand_over(takeover: &Takeover<'_>, claims: &[Claim], evicts: bool) -> Result<()> {
    takeover.ask().await?;
    // An earlier eviction would let the replacement start on the same node.
    if takeover.wait_until_held().await? && evicts {
        for claim in claims {
            pods::evict(takeover.client, claim).await?;
        }
    }
    takeover.wait().await
}

/// Withdraws the request for the volume's handover. The server lets the pods start again, and keeps the standby.
pub(super) async fn cancel(client: &Client, claim: &Claim) -> Result<()> {
    let cluster = Snapshot::read_objects(client).await;
    let group = cluster.volume_of(&claim.to_string()).and_then(|volume| cluster.failover(volume));
    let group = group.with_context(|| format!("{claim} has changed meanwhile: see `litek8s volume list`"))?;
    let request = group
        .members
        .first()
        .and_then(|it| cluster.volumes.named("", &it.volume)?.annotations().get(REQUEST));
    let request = request.and_then(|text| serde_json::from_str::<Request>(text).ok());
    let request = request.filter(|it| !it.is_failover).with_context(|| {
        format!(
            "the standby of {claim} is taking over because of a drain or a failover, which cannot be cancelled. \
             Afterwards, `litek8s volume move {claim} --to {} --evict` moves the volume back",
            group.source
        )
    })?;
    let volumes = group.members.iter().map(|it| it.volume.as_str()).collect();
    Takeover { client, volumes, request }.withdraw().await?;
    outln!("the handover of {claim} is cancelled");
    Ok(())
}
