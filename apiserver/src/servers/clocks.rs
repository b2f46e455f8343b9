//! What the clocks of the other servers show, as far as their Leases tell.

use jiff::Timestamp;
use litek8s_store::View;

use super::lease;
use crate::api::Api;

/// The time of the last renewal of each other live server, by its own clock. It is at most a Lease's duration old.
pub(crate) fn clocks_of_others(api: &Api, view: &View) -> Vec<Timestamp> {
    if api.replica.members().len() < 2 {
        return Vec::new();
    }
    let live = api.servers.now(view, api.clock.now());
    let others =
        lease::all(view).filter(|(server, _)| server.name != api.servers.own().name && live.contains(server));
    others.map(|(_, renewed)| renewed).collect()
}
