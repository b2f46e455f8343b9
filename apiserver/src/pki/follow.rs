//! The task with which every server follows the [`State`] in the store, and the way that state is stored.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use litek8s_cluster::record::{Data, Record};
use litek8s_machinery::status::Status;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::authority::{State, Trust};
use crate::bootstrap;
use crate::response::Failure;

const RECORD: Record = Record("litek8s-certificates");
/// The key of the sealed state in the record.
const STATE: &str = "state";
const PURPOSE: &str = "certificates";
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until `stop`. The timer also bounds how long a stream outlives its certificate.
pub(crate) async fn follow(api: Arc<Api>, stop: CancellationToken) {
    let following = async {
        let (mut applied, mut reported) = (None, [None, None]);
        loop {
            let (view, now) = (api.replica.view(), api.clock.now());
            api.open_streams.close_withdrawn(&api.pki.trust(), &api.replica, &view);
            api.open_streams.tokens.close_revoked(&api.issuer, || api.replica.view());
            api.pki.note_clocks(api.servers.clocks_of_others(&api.replica, &view, now));
            let (record, mut failure) = (RECORD.read(&view), None);
            if applied.as_ref() != Some(&record) {
                match apply(&api, &record).await {
                    Ok(true) => applied = Some(record),
                    Ok(false) => {}
                    Err(error) => {
                        failure = Some(format!("failed to apply the cluster's certificates: {error:#}"))
                    }
                }
            }
            let warnings = [failure, api.pki.check_clock(now.into()).err().map(|status| status.message)];
            for warning in
                warnings.iter().flatten().filter(|warning| !reported.contains(&Some((*warning).clone())))
            {
                tracing::warn!("{warning}");
            }
            reported = warnings;
            tokio::time::sleep(INTERVAL).await;
        }
    };
    stop.run_until_cancelled(following).await;
}

/// Brings this server and the record to the newer of their states. Returns whether they have the same.
async fn apply(api: &Api, record: &Data) -> anyhow::Result<bool> {
    let (stored, own) = (read(api, record)?, api.pki.trust());
    if stored.epoch < own.epoch() {
        // Deleting the record, or putting an old one back, must not undo a revocation.
        let status = api.replica.status();
        if status.in_touch && status.caught_up {
            update(api, |_| Ok(())).await.map_err(|status| anyhow::anyhow!(status.message))?;
        }
        return Ok(false);
    }
    if stored.epoch == 0 {
        return Ok(true);
    }
    let trust = Arc::new(Trust::new(stored, &api.pki.directory, api.clock.now().into())?);
    if trust.state != own.state {
        tracing::info!(
            epoch = trust.epoch(),
            ca = trust.authority().fingerprint(),
            "applying a change of certificates"
        );
    }
    let repinned = api.shared.update_tokens(|token| trust.repinned(token));
    api.pki.adopt(trust)?;
    repinned.map_err(anyhow::Error::msg)?;
    let leadership = *api.replica.leadership().borrow();
    if leadership.leader {
        // Among these objects is the CA for aggregated servers.
        bootstrap::ensure(api, leadership.term).await?;
    }
    Ok(true)
}

/// The state in a record. One that no server of this cluster sealed counts as none.
fn read(api: &Api, record: &Data) -> anyhow::Result<State> {
    let Some(sealed) = record.get(STATE) else { return Ok(State::default()) };
    let Some(json) = api.shared.key()?.open(PURPOSE, sealed) else { return Ok(State::default()) };
    serde_json::from_slice(&json).context("read the state")
}

/// Changes the newest state, and returns the result.
pub(super) async fn update(
    api: &Api,
    change: impl Fn(&mut State) -> Result<(), Failure>,
) -> Result<State, Failure> {
    let updated = RECORD.update(&api.replica, api.clock.now(), |record| {
        let (stored, own) = (read(api, record).map_err(Status::internal)?, api.pki.trust());
        let mut state = if stored.epoch < own.epoch() { own.state.clone() } else { stored.clone() };
        change(&mut state)?;
        if state != stored {
            let json = serde_json::to_vec(&state).map_err(Status::internal)?;
            let sealed = api.shared.key().and_then(|key| key.seal(PURPOSE, &json));
            record.insert(STATE.to_owned(), sealed.map_err(Status::internal)?);
        }
        Ok(state)
    });
    updated.await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::released_record;

    #[test]
    fn the_state_of_earlier_releases_opens() {
        let (key, record) = released_record(RECORD);
        let state: State = serde_json::from_slice(&key.open(PURPOSE, &record[STATE]).unwrap()).unwrap();
        assert_eq!((state.epoch, state.since(), state.revoked["system:admin"]), (3, 2, 1));
        assert_eq!(state.trusted().collect::<Vec<_>>(), [("second\n", "placeholder")]);
        assert_eq!((state.retired().as_str(), state.chain().as_str()), ("first\n", "cross\n"));
    }
}
