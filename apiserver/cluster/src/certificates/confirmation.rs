//! The administrator's word that a server's clock is right although the CA has expired by it. A server cannot tell
//! that from a clock that is years ahead, so it signs nothing until `litek8s certificate renew-expired-ca` has written
//! this file.

use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, ensure};
use jiff::{SignedDuration, Timestamp};
use litek8s_daemon::{files, pki};

/// The file in the directory `pki`, with the time of the confirmation.
const FILE: &str = "clock-confirmed";
/// How far the clock may be from that time. A confirmation must not cover a clock that goes wrong later.
const REACH: SignedDuration = SignedDuration::from_hours(30 * 24);

/// Whether the clock of the server with this `pki` directory was confirmed to show about `now`.
pub fn is_confirmed(pki: &Path, now: SystemTime) -> bool {
    let text = files::read_if_exists(&pki.join(FILE)).ok().flatten();
    let confirmed = text.and_then(|text| text.trim().parse::<Timestamp>().ok());
    confirmed
        .zip(Timestamp::try_from(now).ok())
        .is_some_and(|(at, now)| now.duration_since(at).abs() <= REACH)
}

/// Confirms that it is `now`, for the server in `data_dir`.
pub fn confirm(data_dir: &Path, now: SystemTime) -> anyhow::Result<()> {
    let (ca, file) = (data_dir.join("pki/ca.crt"), data_dir.join("pki").join(FILE));
    let pem = std::fs::read_to_string(&ca).with_context(|| {
        format!(
            "cannot read {}: run this command as root on a server, with that server's --data-dir",
            ca.display()
        )
    })?;
    let end = pki::inspect(&pem).with_context(|| format!("cannot read {}", ca.display()))?.not_after;
    ensure!(
        end < now,
        "the CA is valid until {}, so nothing was changed. The servers renew it automatically; to replace it now, \
         run `litek8s certificate rotate-ca`",
        pki::date(end)
    );
    let text = format!("{}\n", Timestamp::try_from(now)?);
    files::write_private(&file, text.as_bytes()).with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_confirmation_needs_an_expired_ca_and_covers_only_its_own_time() {
        const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
        let (directory, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
        let (pki, later) = (directory.path().join("pki"), now + 11 * YEAR);
        let refusal = |time| confirm(directory.path(), time).unwrap_err().to_string();
        assert!(refusal(later).contains("--data-dir"));
        pki::Authority::open(&pki, "ca", now).unwrap();
        assert!(refusal(now).contains("nothing was changed") && !is_confirmed(&pki, now));
        confirm(directory.path(), later).unwrap();
        assert!(is_confirmed(&pki, later) && !is_confirmed(&pki, later + YEAR));
    }
}
