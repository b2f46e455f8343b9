//! Wakes a controller's loop, and collects a burst of changes so that it reconciles once for all of them.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use litek8s_client::Object;
use tokio::sync::Notify;

use super::Change;

/// How long a controller waits for further changes before it reconciles.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Debounce {
    /// It reconciles once no change arrived for this long.
    pub(crate) quiet: Duration,
    /// It reconciles at the latest this long after the first change.
    pub(crate) max: Duration,
}

/// How long a change that nothing waits for may stay unhandled.
const UNHURRIED: Duration = Duration::from_secs(1);

/// Signals that something changed, not what. Clones signal the same loop.
#[derive(Debug, Clone, Default)]
pub(crate) struct Trigger(Arc<Signals>);

#[derive(Debug, Default)]
struct Signals {
    changed: Notify,
    urgent: Notify,
    unhurried: Notify,
}

impl Trigger {
    /// Reports a change.
    pub(crate) fn fire(&self) {
        self.0.changed.notify_one();
    }

    /// Reports a change that ends the debounce.
    pub(crate) fn fire_urgently(&self) {
        self.0.urgent.notify_one();
        self.fire();
    }

    /// Reports a change that can wait for the next one, or else for a second.
    pub(crate) fn fire_unhurried(&self) {
        self.0.unhurried.notify_one();
    }

    /// A handler for a watch that reports each of its changes.
    pub(crate) fn on_change<K: Object>(&self) -> impl Fn(&Change<'_, K>) + Send + Sync + use<K> {
        let trigger = self.clone();
        move |change| {
            if !matches!(change, Change::Relisting) {
                trigger.fire();
            }
        }
    }

    /// Returns when something changed since the previous call returned, after the debounce if there is one.
    pub(crate) async fn wait(&self, debounce: Option<Debounce>) {
        let Signals { changed, urgent, unhurried } = &*self.0;
        tokio::select! {
            biased;
            () = changed.notified() => {}
            () = unhurried.notified().then(|()| tokio::time::sleep(UNHURRIED)) => return,
        }
        let Some(Debounce { quiet, max }) = debounce else { return };
        let calm = async { while tokio::time::timeout(quiet, changed.notified()).await.is_ok() {} };
        tokio::select! {
            _ = tokio::time::timeout(max, calm) => {}
            () = urgent.notified() => {}
        }
    }
}
