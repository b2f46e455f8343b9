//! What a machine's reboot means for the servers' quorum. Pure.

use anyhow::{Result, ensure};

use crate::state::{Member, State};

/// The order of the reboots: agents first, and the leader last, so that there is only one election.
pub(super) fn rank(state: &State, name: &str) -> u8 {
    match state.members.get(name) {
        None => 0,
        Some(member) if member.role != "leader" => 1,
        Some(_) => 2,
    }
}

/// Whether the API stops while this machine is away, as it must with one or two servers. Fails if that is only because
/// another member is down. The member `returning` counts as healthy.
pub(super) fn pauses_api(state: &State, name: &str, returning: Option<&str>) -> Result<bool> {
    let votes = |member: &&Member| member.role != "learner";
    let Some(own) = state.members.get(name).filter(votes) else { return Ok(false) };
    let others = state.members.values().filter(votes).filter(|member| member.name != name);
    let (up, down): (Vec<_>, Vec<_>) = others.partition(|it| it.is_healthy() || Some(&*it.name) == returning);
    let lacks_majority = 2 * up.len() <= up.len() + down.len() + 1;
    // The servers also know whether the others reach each other only through this one.
    let is_only_link = own.critical == Some(true) && state.members.values().all(Member::is_healthy);
    ensure!(
        !lacks_majority || down.is_empty(),
        "the cluster would lose its quorum without {name}, because these members are down: {}. Bring them back \
         first, or remove them with `litek8s cluster remove`",
        Vec::from_iter(down.iter().map(|member| member.name.as_str())).join(", ")
    );
    Ok(lacks_majority || is_only_link)
}
