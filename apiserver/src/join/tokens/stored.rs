//! The join tokens as the ConfigMap `kube-system/litek8s-tokens` has them. Reading it reveals no token, and writing it
//! cannot make one: everything is sealed or authenticated with the [`ClusterKey`].
//!
//! | key | value |
//! |---|---|
//! | `server`, `node` | the secret of the permanent token, sealed |
//! | `retired` | digests of the permanent tokens that were replaced, oldest first |
//! | `earlier-keys` | the sources of the replaced cluster keys, sealed; older digests were made with them |
//! | `replaced-keys` | the ids of these keys |
//! | `token.ID` | a created token: its description, its end, and a MAC of id, secret and end |

use data_encoding::HEXLOWER;
use jiff::Timestamp;
use litek8s_cluster::cluster_key::{ClusterKey, REPLACED_KEYS};
use litek8s_cluster::join_tokens::id_of;
use litek8s_cluster::record::{Data, Record};
use litek8s_daemon::join_token::JoinToken;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

pub(super) const RECORD: Record = Record("litek8s-tokens");
const RETIRED: &str = "retired";
const EARLIER_KEYS: &str = "earlier-keys";
const CREATED: &str = "token.";
/// How many replaced tokens are remembered.
const MAX_RETIRED: usize = 1000;

/// A token that was made by `litek8s token create`. It lets nodes join.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Created {
    /// When it expires, in RFC 3339; `None` if it never does.
    pub(super) expires: Option<String>,
    pub(super) description: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) mac: String,
}

impl Created {
    /// An end that cannot be parsed counts as passed.
    fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.as_ref().is_some_and(|end| !end.parse::<Timestamp>().is_ok_and(|end| now < end))
    }

    fn mac(&self, key: &ClusterKey, secret: &str) -> String {
        let signed = format!("{secret} {}", self.expires.as_deref().unwrap_or_default());
        HEXLOWER.encode(&key.derive("created-token", signed.as_bytes()))
    }
}

/// The cluster's permanent token for the same user as `own`, with the CA hash of `own`.
pub(super) fn permanent(record: &Data, key: &ClusterKey, own: &JoinToken) -> Option<JoinToken> {
    let secret = key.open(&purpose(own), record.get(own.user())?)?;
    own.with_secret(std::str::from_utf8(&secret).ok()?).ok()
}

fn purpose(token: &JoinToken) -> String {
    format!("join-token/{}", token.user())
}

fn digest(key: &ClusterKey, token: &JoinToken) -> String {
    HEXLOWER.encode(&key.derive(&purpose(token), format!("digest {}", token.reveal_secret()).as_bytes())[..8])
}

/// Whether `token` was replaced. A server that has it in its file was away at the time.
pub(super) fn is_retired(record: &Data, key: &ClusterKey, token: &JoinToken) -> bool {
    let lists =
        |key: &ClusterKey| record.get(RETIRED).is_some_and(|retired| retired.contains(&digest(key, token)));
    lists(key) || earlier_keys(record, key).iter().any(|pem| lists(&ClusterKey::of(pem)))
}

fn earlier_keys(record: &Data, key: &ClusterKey) -> Vec<String> {
    let json = record.get(EARLIER_KEYS).and_then(|sealed| key.open(EARLIER_KEYS, sealed));
    json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
}

/// Changes from the cluster key of `old_pem` to `new`, with new permanent tokens in place of `tokens` and no others.
pub(super) fn reseal(
    record: &mut Data,
    old_pem: &str,
    new: &ClusterKey,
    tokens: &[JoinToken],
) -> std::io::Result<()> {
    let old = ClusterKey::of(old_pem);
    for own in tokens {
        let present = permanent(record, &old, own);
        retire(record, &old, present.as_ref().unwrap_or(own));
        replace(record, new, &JoinToken::generate(own.ca_hash(), own.user())?)?;
    }
    delete_created(record);
    let mut earlier = earlier_keys(record, &old);
    earlier.push(old_pem.to_owned());
    let ids: Vec<String> = earlier.iter().map(|pem| ClusterKey::of(pem).id()).collect();
    record.insert(REPLACED_KEYS.to_owned(), ids.join(" "));
    record.insert(EARLIER_KEYS.to_owned(), new.seal(EARLIER_KEYS, &serde_json::to_vec(&earlier)?)?);
    Ok(())
}

pub(super) fn delete_created(record: &mut Data) {
    record.retain(|key, _| !key.starts_with(CREATED));
}

/// Makes `token` the permanent one for its user.
pub(super) fn replace(record: &mut Data, key: &ClusterKey, token: &JoinToken) -> std::io::Result<()> {
    if let Some(old) = permanent(record, key, token) {
        retire(record, key, &old);
    }
    record.insert(token.user().to_owned(), key.seal(&purpose(token), token.reveal_secret().as_bytes())?);
    Ok(())
}

/// Remembers that `token` was replaced.
pub(super) fn retire(record: &mut Data, key: &ClusterKey, token: &JoinToken) {
    if !is_retired(record, key, token) {
        let (before, digest) = (record.remove(RETIRED).unwrap_or_default(), digest(key, token));
        let all: Vec<&str> = before.split_whitespace().chain([digest.as_str()]).collect();
        record.insert(RETIRED.to_owned(), all[all.len().saturating_sub(MAX_RETIRED)..].join(" "));
    }
}

/// The created tokens that have not expired, with their ids.
pub(super) fn created(record: &Data, now: Timestamp) -> impl Iterator<Item = (&str, Created)> {
    let all = record.iter().filter_map(|(key, text)| Some((key.strip_prefix(CREATED)?, parse(text)?)));
    all.filter(move |(_, created)| !created.is_expired(now))
}

fn parse(text: &str) -> Option<Created> {
    serde_json::from_str(text).ok()
}

/// Adds the token with the secret `ID.SECRET`, and drops the expired ones.
pub(super) fn create(
    record: &mut Data,
    key: &ClusterKey,
    secret: &str,
    mut created: Created,
    now: Timestamp,
) {
    record
        .retain(|key, text| !key.starts_with(CREATED) || parse(text).is_some_and(|old| !old.is_expired(now)));
    created.mac = created.mac(key, secret);
    record.insert(format!("{CREATED}{}", id_of(secret)), serde_json::json!(created).to_string());
}

/// Removes a created token, and returns whether there was one.
pub(super) fn delete(record: &mut Data, id: &str) -> bool {
    record.remove(&format!("{CREATED}{id}")).is_some()
}

/// Whether `secret` is that of a created token that has not expired.
pub(super) fn is_created(record: &Data, key: &ClusterKey, secret: &str, now: Timestamp) -> bool {
    let found = record.get(&format!("{CREATED}{}", id_of(secret))).and_then(|text| parse(text));
    found.is_some_and(|found| {
        !found.is_expired(now) && found.mac(key, secret).as_bytes().ct_eq(found.mac.as_bytes()).into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::released_record;

    #[test]
    fn a_new_token_drops_the_expired_ones_and_no_other() {
        let (key, mut record) = released_record(RECORD);
        let created = || {
            serde_json::from_str(r#"{"expires":"2028-01-01T00:00:00Z","description":"","mac":""}"#).unwrap()
        };
        create(&mut record, &key, "first.secret", created(), "2026-12-31T23:59:59Z".parse().unwrap());
        assert!(record.contains_key("token.abcdef"));
        create(&mut record, &key, "second.secret", created(), "2027-01-01T00:00:00Z".parse().unwrap());
        assert!(record.keys().eq(["node", "retired", "server", "token.first", "token.second"]));
    }

    #[test]
    fn old_keys_open_no_new_token_and_old_tokens_stay_retired() {
        let (first, mut record) = released_record(RECORD);
        let token =
            |secret: &str| format!("K10{}::node:{secret}", "ab".repeat(32)).parse::<JoinToken>().unwrap();
        let (second, third, own) =
            (ClusterKey::of("second"), ClusterKey::of("third"), [token("placeholder-node")]);
        reseal(&mut record, "placeholder", &second, &own).unwrap();
        let between = permanent(&record, &second, &own[0]).unwrap();
        reseal(&mut record, "second", &third, &own).unwrap();
        for old in [first, second] {
            assert!(old.check_current(&record).is_err() && permanent(&record, &old, &own[0]).is_none());
        }
        assert!(third.check_current(&record).is_ok() && !record.contains_key("token.abcdef"));
        assert!([&token("replaced"), &own[0], &between].iter().all(|old| is_retired(&record, &third, old)));
        assert!(!is_retired(&record, &third, &permanent(&record, &third, &own[0]).unwrap()));
    }

    #[test]
    fn the_tokens_of_earlier_releases_open() {
        let (key, record) = released_record(RECORD);
        let token = |rest: &str| format!("K10{}::{rest}", "ab".repeat(32)).parse::<JoinToken>().unwrap();
        for user in ["server", "node"] {
            let stored = token(&format!("{user}:placeholder-{user}"));
            assert!(!is_retired(&record, &key, &stored));
            assert_eq!(permanent(&record, &key, &token(&format!("{user}:other"))), Some(stored));
        }
        assert!(is_retired(&record, &key, &token("node:replaced")));
        let is_valid = |secret: &str, at: &str| is_created(&record, &key, secret, at.parse().unwrap());
        assert!(is_valid("abcdef.placeholder", "2026-12-31T23:59:59Z"));
        assert!(!is_valid("abcdef.placeholder", "2027-01-01T00:00:00Z"));
        assert!(!is_valid("abcdef.other", "2026-12-31T23:59:59Z"));
    }
}
