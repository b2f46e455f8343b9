//! Decides which member a joining server replaces: the one with its name, or else the one with its Raft address.
//!
//! A member that shows any sign of life is never replaced. Only a server with a new ID replaces anyone: a member that
//! moves to the address of another, as with DHCP, keeps its own ID and does not get here.

use std::collections::BTreeSet;

use litek8s_cluster::lease;
use litek8s_cluster::membership::{Entry, Wanted};
use litek8s_cluster::protocol::Candidate;

use crate::api::Api;

/// What this server observes of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    /// It has just answered.
    Answering,
    /// Its Lease or its connection has not ended yet, but it did not answer. It may be slow, or have just died.
    Silent,
    /// It has neither a valid Lease nor a connection of its own.
    Gone,
}

/// A wanted member with the name or the address of a joining server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Predecessor {
    pub(super) name: String,
    pub(super) entry: Entry,
    presence: Presence,
}

/// Observes the `wanted` members that have the candidate's name or address. `live` has the names of the live members.
pub(super) async fn observe(
    api: &Api,
    candidate: &Candidate,
    wanted: Wanted,
    live: &BTreeSet<String>,
) -> Vec<Predecessor> {
    let mut found = Vec::new();
    for (name, entry) in wanted.0 {
        let is_match = name == candidate.name || entry.address == candidate.address;
        // A server whose join was interrupted is not its own predecessor.
        if is_match && candidate.id.as_ref() != Some(&entry.id) {
            let presence = presence(api, &entry, live.contains(&name)).await;
            found.push(Predecessor { name, entry, presence });
        }
    }
    found
}

async fn presence(api: &Api, entry: &Entry, is_live: bool) -> Presence {
    let id = entry.id.parse().unwrap_or_default();
    let Some(peers) = api.servers.peers().filter(|_| id != api.replica.status().node) else {
        return Presence::Answering;
    };
    match peers.paths_of(id).await {
        Ok(Some(_)) => Presence::Answering,
        Ok(None) if is_live => Presence::Silent,
        Err(_) if is_live || peers.paths().contains_key(&id) => Presence::Silent,
        Ok(None) | Err(_) => Presence::Gone,
    }
}

/// The member that `candidate` replaces, if any. `behind_nat` says whether the cluster has admitted a server that could
/// not be dialled; from then on two machines may have the same address.
///
/// # Errors
/// Why the candidate may not join now.
pub(super) fn decide(
    candidate: &Candidate,
    found: &[Predecessor],
    behind_nat: bool,
) -> Result<Option<Predecessor>, String> {
    let Candidate { name, address, .. } = candidate;
    // The name comes first: a reinstalled server may have got the address of a member that is switched off.
    if let Some(same) = found.iter().find(|member| member.name == *name) {
        if same.presence == Presence::Gone {
            return Ok(Some(same.clone()));
        }
        return Err(format!(
            "a server named {name} is running, or was within the last {} s: if this is a different machine, give it \
             another --node-name",
            lease::DURATION.as_secs()
        ));
    }
    // A member that answers is another machine, for example in another home with the same private network.
    let absent: Vec<_> = found.iter().filter(|member| member.presence != Presence::Answering).collect();
    match absent[..] {
        [] => Ok(None),
        [only] if only.presence != Presence::Gone => Err(format!(
            "{name} has the address of the server {0}, {address}, and replaces it once it has been down for {1} s; \
             `litek8s server remove {0}` removes it at once",
            only.name,
            lease::DURATION.as_secs()
        )),
        [only] if !behind_nat => Ok(Some(only.clone())),
        [first, ..] => Err(uncertain(candidate, first)),
    }
}

/// The refusal for a candidate that has the address of a member that is down, but may be another machine.
pub(super) fn uncertain(candidate: &Candidate, member: &Predecessor) -> String {
    format!(
        "{0} has the address of the server {1}, {2}, which is down and may be another machine: if {0} replaces it, run \
         `litek8s server remove {1}`; otherwise start {1} first",
        candidate.name, member.name, candidate.address
    )
}

#[cfg(test)]
mod tests {
    use super::Presence::{Answering, Gone, Silent};
    use super::*;

    const ADDRESS: &str = "192.168.1.10:6444";

    fn member(name: &str, presence: Presence) -> Predecessor {
        let entry = Entry { id: "1".to_owned(), address: ADDRESS.to_owned(), witness: false };
        Predecessor { name: name.to_owned(), entry, presence }
    }

    /// The name of the member that a server named `new` replaces.
    fn replaced(found: &[Predecessor], behind_nat: bool) -> Result<Option<String>, String> {
        Ok(decide(&Candidate::new("new", ADDRESS), found, behind_nat)?.map(|member| member.name))
    }

    #[test]
    fn a_member_that_is_gone_is_replaced_by_its_name_or_its_address() {
        assert_eq!(replaced(&[], false), Ok(None));
        for name in ["new", "old"] {
            assert_eq!(replaced(&[member(name, Gone)], false), Ok(Some(name.to_owned())));
        }
    }

    #[test]
    fn a_member_with_a_sign_of_life_is_never_replaced() {
        for behind_nat in [false, true] {
            assert_eq!(replaced(&[member("old", Answering)], behind_nat), Ok(None), "another home");
            let refusal = replaced(&[member("old", Silent)], behind_nat).unwrap_err();
            assert!(refusal.contains("server remove old"), "{refusal}");
            for presence in [Answering, Silent] {
                let refusal = replaced(&[member("new", presence)], behind_nat).unwrap_err();
                assert!(refusal.contains("another --node-name"), "{refusal}");
            }
        }
    }

    #[test]
    fn an_address_that_several_machines_may_have_replaces_nobody() {
        let (old, other) = (member("old", Gone), member("other", Gone));
        for (found, behind_nat) in [(vec![old.clone()], true), (vec![old, other], false)] {
            let refusal = replaced(&found, behind_nat).unwrap_err();
            assert!(refusal.contains("server remove old"), "{refusal}");
        }
    }

    #[test]
    fn a_server_with_a_members_name_leaves_the_former_holder_of_its_address_alone() {
        for behind_nat in [false, true] {
            let found = [member("off", Gone), member("new", Gone)];
            assert_eq!(replaced(&found, behind_nat), Ok(Some("new".to_owned())));
        }
    }

    #[test]
    fn a_witness_replaces_no_namesake_that_answers_in_another_home() {
        let candidate = Candidate { witness: true, ..Candidate::new("new", ADDRESS) };
        for (presence, is_replaced) in [(Answering, false), (Silent, false), (Gone, true)] {
            let mut namesake = member("new", presence);
            namesake.entry.witness = true;
            assert_eq!(decide(&candidate, &[namesake], true).is_ok(), is_replaced, "{presence:?}");
        }
    }
}
