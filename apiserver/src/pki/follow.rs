//! The task with which every server follows the [`State`] in the store, and the way that state is stored.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use litek8s_cluster::cluster_key::{CERTIFICATES as RECORD, ClusterKey, REPLACED_KEYS};
use litek8s_cluster::record::Data;
use litek8s_machinery::status::Status;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::authority::{State, Trust, envelope};
use crate::bootstrap;
use crate::response::Failure;

/// The key of the sealed state in the record.
const STATE: &str = "state";
/// The key of the envelopes with the newest cluster key.
const ENVELOPES: &str = "envelopes";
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
    let (stored, own) = (read(&key_of(api, record)?, record)?, api.pki.trust());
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
    // Before the CA: a node that sees a new one asks for new tokens.
    let used = use_keys(api, &trust.state);
    api.pki.adopt(trust).and(used)?;
    repinned?;
    let leadership = *api.replica.leadership().borrow();
    if leadership.leader {
        // Among these objects is the CA for aggregated servers.
        bootstrap::ensure(api, leadership.term).await?;
    }
    Ok(true)
}

/// Takes the keys of ServiceAccounts, sealed records and the front proxy into use, if they were ever replaced.
pub(crate) fn use_keys(api: &Api, state: &State) -> anyhow::Result<()> {
    if let Some(((signing, trusted), newest)) = state.keys.service_account().zip(state.keys.newest()) {
        api.issuer.replace_keys(signing, trusted)?;
        api.shared.replace_key(ClusterKey::of(newest));
    }
    if let Some((authority, bundle)) = state.keys.front_proxy()? {
        api.aggregation.replace_front_proxy(authority, bundle, api.clock.now().into())?;
    }
    Ok(())
}

/// This server's cluster key or, if the record replaces that, the one in its envelope.
fn key_of(api: &Api, record: &Data) -> anyhow::Result<ClusterKey> {
    let key = api.shared.key()?;
    if key.check_current(record).is_ok() {
        return Ok(key);
    }
    let own = api.pki.read("peer.key")?;
    let mut envelopes = record.get(ENVELOPES).into_iter().flat_map(|all| all.split(' '));
    envelopes.find_map(|sealed| envelope::open(&key, &own, sealed)).map(|pem| ClusterKey::of(&pem)).context(
        "the keys were replaced without this server: copy pki/state.json from another server, and restart this one",
    )
}

/// Puts `state` into a record.
pub(super) fn write(key: &ClusterKey, state: &State, record: &mut Data) -> anyhow::Result<()> {
    record.insert(STATE.to_owned(), key.seal(PURPOSE, &serde_json::to_vec(state)?)?);
    if !state.keys.replaced.is_empty() {
        record.insert(REPLACED_KEYS.to_owned(), state.keys.replaced.join(" "));
        record.insert(ENVELOPES.to_owned(), state.keys.envelopes.join(" "));
    }
    Ok(())
}

/// The state in a record. One that no server of this cluster sealed counts as none.
pub(super) fn read(key: &ClusterKey, record: &Data) -> anyhow::Result<State> {
    let Some(sealed) = record.get(STATE) else { return Ok(State::default()) };
    let Some(json) = key.open(PURPOSE, sealed) else { return Ok(State::default()) };
    serde_json::from_slice(&json).context("read the state")
}

/// Changes the newest state, and returns the result.
pub(crate) async fn update(
    api: &Api,
    change: impl Fn(&mut State) -> Result<(), Failure>,
) -> Result<State, Failure> {
    let updated = RECORD.update(&api.replica, api.clock.now(), |record| {
        let key = key_of(api, record).map_err(Status::internal)?;
        let (stored, own) = (read(&key, record).map_err(Status::internal)?, api.pki.trust());
        let mut state = if stored.epoch < own.epoch() { own.state.clone() } else { stored.clone() };
        change(&mut state)?;
        if state != stored {
            // This server may have got new keys since `key` was read.
            let key = state.keys.newest().map_or(key, ClusterKey::of);
            write(&key, &state, record).map_err(Status::internal)?;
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
