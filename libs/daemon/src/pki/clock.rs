//! Recognises a clock that cannot be right, by which nothing may be signed. A clock within the CA's lifetime is
//! believed: a machine cannot tell a jump of a year from having been switched off for a year.

use std::time::{Duration, SystemTime};

use x509_parser::time::ASN1Time;

use super::CertificateInfo;

/// 2025-01-01 in Unix seconds, which is before the first version of this program.
const EARLIEST: u64 = 1_735_689_600;
/// 2050-01-01 in Unix seconds. No cluster is created later by this version.
const LATEST: u64 = 2_524_608_000;

/// Why the clock cannot be right. The text has dates only, so it stays the same while a caller waits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the clock of this machine shows {}, which is {limit}: set the clock", date(*.now))]
pub struct ClockError {
    now: SystemTime,
    limit: String,
}

/// Checks that it can be `now`, for a cluster with this CA or, without one, for a cluster to be created.
pub fn check_clock(now: SystemTime, ca: Option<&CertificateInfo>) -> Result<(), ClockError> {
    let unix = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
    let limit = match ca {
        _ if now < unix(EARLIEST) => "before this program was built".to_owned(),
        Some(ca) if now < ca.not_before => {
            format!("before the cluster's CA becomes valid ({})", date(ca.not_before))
        }
        Some(ca) if now > ca.not_after => format!("after the cluster's CA expires ({})", date(ca.not_after)),
        None if now >= unix(LATEST) => "decades after this program was built".to_owned(),
        Some(_) | None => return Ok(()),
    };
    Err(ClockError { now, limit })
}

/// The day of `time` in UTC, as in `2026-12-25`.
pub fn date(time: SystemTime) -> String {
    let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let time = i64::try_from(seconds).ok().and_then(|seconds| ASN1Time::from_timestamp(seconds).ok());
    time.map_or_else(|| "a day after the year 9999".to_owned(), |time| time.to_datetime().date().to_string())
}
