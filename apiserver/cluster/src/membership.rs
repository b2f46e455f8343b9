//! The wanted members of the cluster, in the replicated ConfigMap `kube-system/litek8s-servers`. Joining and removing a
//! server change this object, and the leader then changes the Raft membership to match, one server at a time. This
//! module only computes; the server's `converge` acts.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use litek8s_raft::Peer;
use litek8s_store::{Command, GroupResource, Object, ObjectKey, View};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::storage::{fresh, put};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "litek8s-servers";

/// Why the wanted members cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum MembersError {
    /// The ConfigMap is not valid JSON.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The entry of the member with this name is invalid.
    #[error("{NAMESPACE}/{NAME}: the entry {0:?} cannot be read")]
    Entry(String),
}

/// The resource of the object.
pub fn config_maps() -> GroupResource {
    GroupResource::new("", "configmaps")
}

/// A new ConfigMap without data.
pub(crate) fn config_map(key: &ObjectKey, now: Timestamp) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": fresh(key, now)})
}

/// The key of that ConfigMap.
pub fn key() -> ObjectKey {
    ObjectKey::new(config_maps(), NAMESPACE, NAME)
}

/// The entry of a server, by its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its Raft node id, which no other server ever had. It is a string, because some JSON parsers lose digits of large
    /// numbers.
    pub id: String,
    /// The address and Raft port at which the other servers reach it.
    pub address: String,
    /// Whether it is a witness, which votes but keeps no state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
}

/// The wanted members by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Wanted(pub BTreeMap<String, Entry>);

impl Wanted {
    /// The current members as the wanted ones.
    pub fn of(members: &[Peer]) -> Self {
        let entry = |peer: &Peer| {
            let (id, address) = (peer.id.to_string(), peer.address.clone());
            (peer.name.clone(), Entry { id, address, witness: peer.witness })
        };
        Self(members.iter().map(entry).collect())
    }

    /// Reads the wanted members; `None` if the object does not exist yet.
    ///
    /// # Errors
    /// When any entry is invalid, so that no server is removed because its entry cannot be read.
    pub fn read(view: &View) -> Result<Option<Self>, MembersError> {
        view.get(&key()).map(|object| Self::parse(object)).transpose()
    }

    fn parse(object: &Object) -> Result<Self, MembersError> {
        let object: Value = serde_json::from_slice(&object.json)?;
        let entries = object["data"].as_object().into_iter().flatten();
        let entry = |(name, text): (&String, &Value)| {
            let entry: Entry = serde_json::from_str(text.as_str().unwrap_or_default()).ok()?;
            entry.id.parse::<u64>().ok()?;
            Some((name.clone(), entry))
        };
        let read = |at: (&String, &Value)| entry(at).ok_or_else(|| MembersError::Entry(at.0.clone()));
        Ok(Self(entries.map(read).collect::<Result<_, _>>()?))
    }

    /// The command that writes these members, based on the object in `view`.
    pub fn write(&self, view: &View, now: Timestamp) -> Command {
        let found = view.get(&key());
        let before = found.and_then(|object| serde_json::from_slice::<Value>(&object.json).ok());
        let mut object = before.unwrap_or_else(|| config_map(&key(), now));
        let text = |entry: &Entry| json!(entry).to_string();
        object["data"] =
            self.0.iter().map(|(name, entry)| (name.clone(), Value::from(text(entry)))).collect();
        put(found.map(|found| &**found), key(), &object)
    }

    /// Gives the member `id` a name that no other has, and returns its former one.
    pub fn rename(&mut self, id: &str, name: &str) -> Option<String> {
        let free = !self.0.contains_key(name);
        let former = self.0.iter().find(|(_, entry)| free && entry.id == id)?.0.clone();
        let entry = self.0.remove(&former)?;
        self.0.insert(name.to_owned(), entry);
        Some(former)
    }

    fn peers(&self) -> impl Iterator<Item = Peer> {
        self.0.iter().filter_map(|(name, entry)| {
            let (id, address) = (entry.id.parse().ok()?, entry.address.clone());
            Some(Peer { id, name: name.clone(), address, witness: entry.witness })
        })
    }
}

/// One step towards the wanted members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Add one of these servers, make it a voter, or change its address: whichever of them can be reached.
    Add(Vec<Peer>),
    /// Remove this server.
    Remove(Peer),
    /// Transfer leadership, because this server itself is to be removed, which another leader has to do.
    HandOver,
}

/// The next step for the leader `own`. Servers are removed before others are added.
///
/// A member that is not among the `voters` is a learner whose join was interrupted when the previous leader was lost.
pub fn next(wanted: &Wanted, members: &[Peer], voters: &BTreeSet<u64>, own: u64) -> Option<Step> {
    let is_wanted = |member: &&Peer| wanted.peers().any(|peer| peer.id == member.id);
    let leaving: Vec<&Peer> = members.iter().filter(|member| !is_wanted(member)).collect();
    if let Some(other) = leaving.iter().find(|member| member.id != own) {
        return Some(Step::Remove((*other).clone()));
    }
    if !leaving.is_empty() {
        return (members.len() > 1).then_some(Step::HandOver);
    }
    let missing = |peer: &Peer| !members.contains(peer) || !voters.contains(&peer.id);
    let missing: Vec<Peer> = wanted.peers().filter(missing).collect();
    (!missing.is_empty()).then_some(Step::Add(missing))
}

/// Why a change would cost the cluster its quorum; `None` if it would not.
///
/// `voters` is the number of voters after the change, and `live` how many of them answer.
pub fn refusal(voters: usize, live: usize) -> Option<String> {
    let majority = voters / 2 + 1;
    let lacking = live < majority;
    lacking.then(|| format!("a quorum of {voters} servers is {majority}, but only {live} would be available"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(id: u64, name: &str) -> Peer {
        Peer { id, name: name.to_owned(), address: format!("192.0.2.{id}:6444"), witness: false }
    }

    /// The next change when all members vote.
    fn step(wanted: &Wanted, members: &[Peer]) -> Option<Step> {
        next(wanted, members, &members.iter().map(|member| member.id).collect(), 1)
    }

    #[test]
    fn a_replaced_server_goes_before_its_successor_comes() {
        let members = [peer(1, "a"), peer(2, "b"), peer(3, "c")];
        let wanted = Wanted::of(&[peer(1, "a"), peer(2, "b"), peer(9, "c")]);
        assert_eq!(step(&wanted, &members), Some(Step::Remove(peer(3, "c"))));
        assert_eq!(step(&wanted, &members[..2]), Some(Step::Add(vec![peer(9, "c")])));
        let after = [peer(1, "a"), peer(2, "b"), peer(9, "c")];
        assert_eq!(step(&wanted, &after), None);
    }

    #[test]
    fn a_leader_that_is_to_go_steps_down_when_it_is_alone_in_that() {
        let members = [peer(1, "a"), peer(2, "b"), peer(3, "c")];
        let wanted = Wanted::of(&[peer(2, "b")]);
        assert_eq!(step(&wanted, &members), Some(Step::Remove(peer(3, "c"))));
        assert_eq!(step(&wanted, &members[..2]), Some(Step::HandOver));
        assert_eq!(step(&Wanted::default(), &members[..1]), None, "somebody stays");
    }

    #[test]
    fn a_new_address_is_told() {
        let moved = Peer { address: "192.0.2.77:6444".to_owned(), ..peer(2, "b") };
        let wanted = Wanted::of(&[peer(1, "a"), moved.clone()]);
        assert_eq!(step(&wanted, &[peer(1, "a"), peer(2, "b")]), Some(Step::Add(vec![moved])));
    }

    #[test]
    fn a_member_without_a_vote_gets_it_from_the_next_leader() {
        let members = [peer(1, "a"), peer(2, "b")];
        let found = next(&Wanted::of(&members), &members, &BTreeSet::from([1]), 1);
        assert_eq!(found, Some(Step::Add(vec![peer(2, "b")])));
    }

    #[test]
    fn quorum_is_counted_afterwards() {
        assert_eq!(refusal(2, 2), None);
        assert_eq!(refusal(4, 3), None);
        assert_eq!(
            refusal(2, 1),
            Some("a quorum of 2 servers is 2, but only 1 would be available".to_owned())
        );
        assert!(refusal(0, 0).is_some());
    }
}
