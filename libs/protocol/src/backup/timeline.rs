//! Timelines tell a restored cluster from its original, which may still run and use the same repository.
//!
//! A new cluster has the timeline 0, and each restore starts a higher one. A cluster restores from its own timeline and
//! lower ones, and removes backups only from its own. It writes nothing at all until its owner has confirmed the restore,
//! so that a rehearsal or a first attempt never becomes the newest backup.

use k8s_openapi::jiff::Timestamp;

/// Annotation of the Namespace `kube-system`: the timeline to which new backups belong, which a restore sets.
pub const ANNOTATION: &str = "litek8s.dev/backup-timeline";

/// Annotation of the Namespace `kube-system`: the time of a restore that waits for `litek8s restore confirm`.
pub const UNCONFIRMED: &str = "litek8s.dev/restore-unconfirmed";

/// Whether a cluster with this value of [`UNCONFIRMED`] must leave the repository unchanged.
///
/// A scheduled run after the restore shows that the cluster went back to a release that does not know the annotation, and
/// has been in use since. The next upgrade must not stop its backups.
#[must_use]
pub fn is_unconfirmed(annotation: Option<&str>, last_scheduled_run: Option<Timestamp>) -> bool {
    annotation.is_some_and(|restored| {
        restored
            .parse::<Timestamp>()
            .ok()
            .zip(last_scheduled_run)
            .is_none_or(|(restored, run)| run <= restored)
    })
}

/// The timeline of a cluster with this value of [`ANNOTATION`].
#[must_use]
pub fn parse(annotation: Option<&str>) -> u64 {
    annotation.and_then(|value| value.parse().ok()).unwrap_or(0)
}

/// The timeline of a restore from `parent`. It is the Unix time, so that two restores of one snapshot differ.
#[must_use]
pub fn next(parent: u64, now: Timestamp) -> u64 {
    u64::try_from(now.as_second()).unwrap_or(0).max(parent.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_has_a_higher_timeline_even_without_a_clock() {
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!([next(0, at(500)), next(500, at(3)), next(0, at(-1))], [500, 501, 1]);
    }
}
