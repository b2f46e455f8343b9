//! Ends the body of a watch in order when the server drains, each watch at a moment of its own, and counts the watch
//! while it is open.

use std::time::Duration;

use litek8s_raft::Signal;

use crate::audit::AtEnd;
use crate::metrics::Counted;
use crate::response::{self, Body};

/// The time over which the ends are spread. Otherwise all clients would reconnect to the next server at once.
const SPREAD: Duration = Duration::from_secs(1);

/// `body`, which ends by itself or a moment after `end` is raised.
pub(super) fn until(body: Body, end: Signal, counted: Counted, at_end: Option<AtEnd>) -> Body {
    response::until(body, async move {
        let _open = (counted, at_end);
        end.raised().await;
        let share = f64::from(uuid::Uuid::new_v4().as_fields().0) / f64::from(u32::MAX);
        tokio::time::sleep(SPREAD.mul_f64(share)).await;
        None
    })
}
