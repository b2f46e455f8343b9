//! Keeps a server's token files and the cluster's tokens equal. The cluster's win, except over a token that it has never
//! had: replacing or deleting a file and restarting that server rotates the token on all of them.

use litek8s_cluster::cluster_key::ClusterKey;
use litek8s_cluster::record::Data;
use litek8s_daemon::join_token::JoinToken;
use litek8s_machinery::status::Status;

use super::stored::{self, RECORD};
use crate::api::Api;
use crate::response::Failure;

/// One pass. `offer` says that the files were not compared with the cluster since the start, and is cleared when they are.
pub(crate) async fn keep(api: &Api, offer: &mut bool) -> Result<(), Failure> {
    let (key, tokens) = (api.shared.key().map_err(Status::internal)?, api.shared.tokens());
    let offering = *offer;
    let is_new = |record: &Data, own: &JoinToken| is_new(record, &key, own, offering);
    let record = RECORD.read(&api.replica.view());
    // The new key follows within a second, or its task says why not.
    if key.check_current(&record).is_err() {
        return Ok(());
    }
    if tokens.iter().any(|own| is_new(&record, own)) {
        let stored = RECORD.update(&api.replica, api.clock.now(), |record| {
            key.check_current(record)?;
            let new: Vec<&JoinToken> = tokens.iter().filter(|own| is_new(record, own)).collect();
            let rotated = new.iter().any(|own| record.contains_key(own.user()));
            new.iter().try_for_each(|own| stored::replace(record, &key, own)).map_err(Status::internal)?;
            Ok(rotated)
        });
        if stored.await? {
            tracing::warn!(
                "a token file of this server was replaced or deleted: all servers now use the new token"
            );
        }
    }
    *offer = false;
    write_files(api)
}

fn is_new(record: &Data, key: &ClusterKey, own: &JoinToken, offer: bool) -> bool {
    let replaces =
        |permanent: JoinToken| offer && !permanent.matches(own) && !stored::is_retired(record, key, own);
    stored::permanent(record, key, own).is_none_or(replaces)
}

/// Writes the cluster's tokens into the files that have others.
pub(crate) fn write_files(api: &Api) -> Result<(), Failure> {
    let key = api.shared.key().map_err(Status::internal)?;
    // The view is taken for each token while it is locked, so that an older one is never written last.
    let newer = |own: &JoinToken| stored::permanent(&RECORD.read(&api.replica.view()), &key, own);
    api.shared.update_tokens(newer).map_err(Status::internal)
}
