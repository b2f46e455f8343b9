//! When a node departs from the controller's route, which is outdated while the API is away and just after its return.
//! Times are in milliseconds.
//!
//! WireGuard accepts a peer's pods only on the route that leads to them, so both ends must choose alike. They exchange
//! no message for that: they lose the same probes. If the other end does not follow, as an older agent will not, the
//! departure ends as soon as the controller's route may be the better one.
//!
//! A failed direct path is replaced without the API only if both agents run and choose the same relay.

use std::sync::Arc;

use litek8s_crds::{PathState, Route};

use super::delivery::{Delivery, SETTLE_TIME};
use super::path::Path;

/// How long the controller has to replace a failed direct path.
const CONTROLLER_TIMEOUT: u64 = 1000;
/// The losses on a relay after which a working direct path is tried.
const RELAY_LOSSES: u32 = 2;
/// How long that is tried, and the pause before the next trial. The pause is shorter, so the trials of both ends overlap.
const TRIAL: u64 = 5000;
const TRIAL_PAUSE: u64 = 4000;

/// Whose choice the route to a peer is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fallback {
    /// The controller's.
    None { next_trial: u64 },
    /// The controller has just named a relay, but the direct route works. One lost probe ends this.
    Kept { until: u64 },
    /// The direct path instead of the controller's relay.
    Direct { trial_ends: u64 },
    /// A relay instead of a failed direct path.
    Relay(Arc<str>),
    /// Another server instead of the controller's relay, which one end reaches only over TLS.
    Spare { relay: Arc<str>, trial_ends: u64 },
}

impl Fallback {
    pub(super) const NONE: Self = Self::None { next_trial: 0 };

    /// The route that replaces the controller's.
    pub(super) fn route(&self) -> Option<Route> {
        match self {
            Self::None { .. } => None,
            Self::Kept { .. } | Self::Direct { .. } => Some(Route::Direct),
            Self::Relay(relay) | Self::Spare { relay, .. } => Some(Route::Via(relay.clone())),
        }
    }

    /// The state when the controller assigns another route. `last_relay` carried the latest answer of the peer's pods.
    pub(super) fn on_assignment(
        now: u64,
        assigned: &Route,
        path: &Path,
        delivery: &Delivery,
        last_relay: Option<Arc<str>>,
    ) -> Self {
        let works = path.is_answering() && delivery.losses == 0 && delivery.works.is_some();
        match assigned {
            Route::Via(_) if works && path.route().relay().is_none() => {
                Self::Kept { until: now + SETTLE_TIME + 2 * path.line_rtt() }
            }
            // An end that is cut off learns nothing, and will return on the route that it had.
            Route::Unreachable if path.is_down() => last_relay.map_or(Self::NONE, Self::Relay),
            Route::Via(_) | Route::Direct | Route::Unreachable => Self::NONE,
        }
    }

    /// The state after the latest probes. `common_relay` finds a relay that both ends reach, and `spare_relays` the
    /// candidates to replace a relay over TLS.
    pub(super) fn next(
        &self,
        now: u64,
        path: &Path,
        delivery: &Delivery,
        common_relay: impl FnOnce() -> Option<Arc<str>>,
        spare_relays: impl FnOnce() -> Vec<Arc<str>>,
    ) -> Self {
        let failing = delivery.works != Some(true) && delivery.losses > 0;
        let direct = path.state() == PathState::Direct;
        let delay = 2 * path.line_rtt();
        match *self {
            Self::None { next_trial } if failing => match path.assigned() {
                Route::Via(_)
                    if path.is_proven() && path.route_losses() >= RELAY_LOSSES && now >= next_trial =>
                {
                    Self::Direct { trial_ends: now + TRIAL + delay }
                }
                // The losses must be this relay's: the controller may just have named it in place of one that failed.
                Route::Via(_)
                    if !direct
                        && now >= next_trial
                        && (path.lacks_relay() || path.route_losses() >= RELAY_LOSSES) =>
                {
                    match spare_relays().into_iter().next() {
                        Some(relay) => Self::Spare { relay, trial_ends: now + TRIAL + delay },
                        None => self.clone(),
                    }
                }
                Route::Direct | Route::Unreachable
                    if delivery.works == Some(false)
                        && path.is_down()
                        && now >= delivery.since + CONTROLLER_TIMEOUT + delay =>
                {
                    common_relay().map_or(Self::NONE, Self::Relay)
                }
                Route::Via(_) | Route::Direct | Route::Unreachable => self.clone(),
            },
            Self::Kept { .. } if delivery.losses > 0 => Self::NONE,
            Self::Kept { until } if now >= until && direct => Self::Direct { trial_ends: now },
            Self::Direct { .. } if !direct => Self::NONE,
            Self::Direct { trial_ends } if failing && now >= trial_ends => {
                Self::None { next_trial: now + TRIAL_PAUSE + delay }
            }
            Self::Relay(_) if direct || failing && !path.is_down() => Self::NONE,
            Self::Relay(_) if failing => common_relay().map_or(Self::NONE, Self::Relay),
            Self::Spare { .. } if direct => Self::Direct { trial_ends: now + TRIAL + delay },
            Self::Spare { ref relay, trial_ends } if failing => {
                let spares = spare_relays();
                // The controller's relay gets a turn too, unless it is down.
                let again = spares.first().filter(|_| path.lacks_relay());
                match spares.iter().find(|spare| *spare > relay).or(again) {
                    _ if now < trial_ends && spares.contains(relay) => self.clone(),
                    Some(next) => Self::Spare { relay: next.clone(), trial_ends: now + TRIAL + delay },
                    None if spares.is_empty() => Self::NONE,
                    None => Self::None { next_trial: now + TRIAL_PAUSE + delay },
                }
            }
            Self::None { .. }
            | Self::Kept { .. }
            | Self::Direct { .. }
            | Self::Relay(_)
            | Self::Spare { .. } => self.clone(),
        }
    }
}
