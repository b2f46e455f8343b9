//! `--eviction-hard`, in the kubelet's syntax: `memory.available<100Mi,nodefs.available<5%`.

use std::str::FromStr;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use litek8s_podspec::{EPHEMERAL_STORAGE, MEMORY, quantity};

use super::message;
use crate::machine::unsigned;

/// What a node can run out of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Signal {
    Memory,
    Disk,
    Inodes,
    Pids,
}

/// Images are on the node's one file system, so their signals are its signals.
const SIGNALS: [(&str, Signal); 6] = [
    ("memory.available", Signal::Memory),
    ("nodefs.available", Signal::Disk),
    ("nodefs.inodesFree", Signal::Inodes),
    ("imagefs.available", Signal::Disk),
    ("imagefs.inodesFree", Signal::Inodes),
    ("pid.available", Signal::Pids),
];

impl Signal {
    /// Its name in `--eviction-hard`.
    pub(crate) fn name(self) -> &'static str {
        SIGNALS.iter().find(|(_, signal)| *signal == self).map_or("", |(name, _)| name)
    }

    /// The name of the resource in requests and messages.
    pub(crate) fn resource(self) -> &'static str {
        match self {
            Self::Memory => MEMORY,
            Self::Disk => EPHEMERAL_STORAGE,
            Self::Inodes => "inodes",
            Self::Pids => "pids",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Threshold {
    /// With the quantity as it was given.
    Amount(u64, String),
    /// Thousandths of a percent of the capacity.
    Share(u64),
}

/// How little of each resource may be left before pods are evicted. Of two thresholds of one signal the lower counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Thresholds(Vec<(&'static str, Threshold)>);

impl Thresholds {
    /// The least that has to be available of `capacity`; 0 without a threshold.
    pub(crate) fn minimum(&self, signal: Signal, capacity: u64) -> u64 {
        self.effective(signal, capacity).map_or(0, |threshold| threshold.amount(capacity))
    }

    /// [`minimum`](Self::minimum) as a quantity.
    pub(super) fn quantity(&self, signal: Signal, capacity: u64) -> String {
        match self.effective(signal, capacity) {
            Some(Threshold::Amount(_, given)) => given.clone(),
            Some(Threshold::Share(_)) | None => {
                message::quantity(signal.resource(), self.minimum(signal, capacity))
            }
        }
    }

    /// `nodefs` and `imagefs` each evict, so the higher of theirs counts.
    fn effective(&self, signal: Signal, capacity: u64) -> Option<&Threshold> {
        let amount = |threshold: &&Threshold| threshold.amount(capacity);
        let lowest = |name: &str| {
            self.0.iter().filter(|(of, _)| *of == name).map(|(_, threshold)| threshold).min_by_key(amount)
        };
        let names = SIGNALS.iter().filter(|(_, of)| *of == signal && capacity > 0);
        names.filter_map(|(name, _)| lowest(name)).max_by_key(amount)
    }
}

impl Threshold {
    fn amount(&self, capacity: u64) -> u64 {
        match self {
            Self::Amount(amount, _) => *amount,
            Self::Share(share) => {
                (u128::from(capacity) * u128::from(*share) / 100_000).try_into().unwrap_or(0)
            }
        }
    }
}

/// What is wrong with an entry of the [`Thresholds`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ThresholdError {
    /// This entry has no `<`.
    #[error("{0:?} is not SIGNAL<AMOUNT")]
    Form(String),
    /// This signal is unknown.
    #[error("{0:?} is not one of {names}", names = SIGNALS.map(|(name, _)| name).join(", "))]
    Signal(String),
    /// This amount is invalid.
    #[error("{0:?} is neither a quantity such as 100Mi nor a percentage from 0% to 100%")]
    Amount(String),
}

impl FromStr for Thresholds {
    type Err = ThresholdError;

    fn from_str(text: &str) -> Result<Self, ThresholdError> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        entries.map(parse).collect::<Result<_, _>>().map(Self)
    }
}

fn parse(entry: &str) -> Result<(&'static str, Threshold), ThresholdError> {
    let (name, amount) = entry.split_once('<').ok_or_else(|| ThresholdError::Form(entry.to_owned()))?;
    let known = SIGNALS.iter().find(|(known, _)| *known == name.trim());
    let (signal, _) = known.ok_or_else(|| ThresholdError::Signal(name.to_owned()))?;
    let amount = amount.trim();
    let number = Quantity(amount.trim_end_matches('%').to_owned());
    // What is no quantity reads as zero.
    let positive = quantity::millis(&number) > 0 || number.0 == "0";
    match amount.ends_with('%') {
        // The kubelet's way to switch a threshold off.
        true if amount == "100%" => Ok((*signal, Threshold::Share(0))),
        true if positive && quantity::units(&number) <= 100 => {
            Ok((*signal, Threshold::Share(unsigned(quantity::millis(&number)))))
        }
        false if positive => {
            Ok((*signal, Threshold::Amount(unsigned(quantity::units(&number)), amount.to_owned())))
        }
        _ => Err(ThresholdError::Amount(amount.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lower_of_an_amount_and_a_share_counts() {
        let thresholds: Thresholds =
            "memory.available<100Mi, nodefs.available<2.5%,nodefs.available<1k".parse().unwrap();
        assert_eq!(thresholds.minimum(Signal::Memory, 1 << 30), 100 << 20);
        assert_eq!([2000, 1 << 40].map(|disk| thresholds.minimum(Signal::Disk, disk)), [50, 1000]);
        assert_eq!(thresholds.minimum(Signal::Pids, 100), 0);
        assert_eq!("".parse(), Ok(Thresholds(Vec::new())));
    }

    #[test]
    fn nodefs_and_imagefs_each_evict_unless_switched_off() {
        for (images, minimum) in [("15%", 150), ("1%", 100), ("0%", 100), ("100%", 100)] {
            let thresholds: Thresholds =
                format!("nodefs.available<10%,imagefs.available<{images}").parse().unwrap();
            assert_eq!(thresholds.minimum(Signal::Disk, 1000), minimum, "{images}");
        }
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, named) in [
            ("memory.available=1Gi", "SIGNAL<AMOUNT"),
            ("memory<1Gi", "memory.available"),
            ("memory.available<1GB", "\"1GB\""),
            ("memory.available<-1", "\"-1\""),
            ("nodefs.available<101%", "\"101%\""),
        ] {
            let error = text.parse::<Thresholds>().unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }
}
