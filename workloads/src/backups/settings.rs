//! The spec and its Secret, checked beyond what the schema can.
//!
//! # Reasons: Why a backup failed
//!
//! - `SecretMissing`: The Secret, or a key of it, is missing.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use litek8s_crds::backup::{
    BackupConfigSpec, PASSWORD_KEY, Place, SECRET_NAMESPACE, SNAPSHOT_PASSPHRASE_KEY,
};
use litek8s_machinery::cron::{self, Schedule};
use litek8s_podspec::quantity;
use litek8s_protocol::backup::{Reason, Repository};
use litek8s_store::{Object, View};

use crate::backups::cause::Cause;
use crate::backups::facts;

/// At a lower rate, an agent would take restic for stalled.
const MIN_UPLOAD_LIMIT: u64 = 16 << 10;

pub(crate) struct Settings {
    pub(crate) repository: Repository,
    /// Of the server's snapshot. `None` unless it differs from the password, which nodes get.
    pub(crate) passphrase: Option<Vec<u8>>,
    pub(crate) schedule: Schedule,
    pub(crate) zone: TimeZone,
    /// In bytes a second.
    pub(crate) upload_limit: Option<u64>,
    pub(crate) verify_bytes_per_day: Option<u64>,
}

impl Settings {
    /// The passphrase is always in the Secret of the `first` repository, because both store the same snapshots.
    pub(crate) fn read(
        view: &View,
        spec: &BackupConfigSpec,
        first: &Place,
        now: Timestamp,
    ) -> Result<Self, Cause> {
        let (schedule, zone) = schedule(spec, now)?;
        let upload_limit =
            bytes("uploadBytesPerSecond", spec.upload_bytes_per_second.as_ref(), MIN_UPLOAD_LIMIT)?;
        let verify_bytes_per_day = bytes("verifyBytesPerDay", spec.verify_bytes_per_day.as_ref(), 0)?;
        let repository = repository(view, &spec.place())?;
        let mut data = facts::secret(view, first).map(data).unwrap_or_default();
        let passphrase = data.remove(SNAPSHOT_PASSPHRASE_KEY).filter(|text| {
            let own = repository.get(PASSWORD_KEY).unwrap_or_default().as_bytes();
            let passwords = [&b""[..], own, data.get(PASSWORD_KEY).map_or(own, Vec::as_slice)];
            passwords.iter().all(|password| password.trim_ascii() != text.trim_ascii())
        });
        Ok(Self { repository, passphrase, schedule, zone, upload_limit, verify_bytes_per_day })
    }
}

pub(crate) fn schedule(spec: &BackupConfigSpec, now: Timestamp) -> Result<(Schedule, TimeZone), Cause> {
    let invalid = |field: &str, why: &str| Cause::new(Reason::InvalidConfig, format!("spec.{field}: {why}"));
    let zone = cron::zone(spec.time_zone.as_deref()).map_err(|why| invalid("timeZone", &why.to_string()))?;
    let schedule =
        Schedule::parse(&spec.schedule, zone.clone()).map_err(|why| invalid("schedule", &why.to_string()))?;
    schedule
        .next(now)
        .ok_or_else(|| invalid("schedule", "the schedule does not match any time in the next five years"))?;
    Ok((schedule, zone))
}

fn bytes(field: &str, value: Option<&Quantity>, least: u64) -> Result<Option<u64>, Cause> {
    let Some(value) = value else { return Ok(None) };
    let bytes = u64::try_from(quantity::units(value)).ok().filter(|bytes| *bytes >= least);
    bytes.map(Some).ok_or_else(|| {
        let message = format!("spec.{field}: {} is less than the minimum of {least} bytes", value.0);
        Cause::new(Reason::InvalidConfig, message)
    })
}

/// The repository at `place`, with the credentials of its Secret.
pub(crate) fn repository(view: &View, place: &Place) -> Result<Repository, Cause> {
    let name = &place.secret_name;
    let data = facts::secret(view, place).map(data).ok_or_else(|| {
        let create = format!("kubectl -n {SECRET_NAMESPACE} create secret generic {name}");
        let keys =
            format!("--from-file={PASSWORD_KEY}=FILE --from-file={SNAPSHOT_PASSPHRASE_KEY}=OTHER_FILE");
        let message = format!(
            "the Secret does not exist: run `litek8s backup init`, with --copy for a second repository, or create it \
             with `{create} {keys}`"
        );
        Cause::new("SecretMissing", message)
    })?;
    Repository::new(&place.repository, place.node.as_deref(), &data).map_err(|failure| {
        Cause::new(Reason::InvalidConfig, format!("Secret {SECRET_NAMESPACE}/{name}: {failure}"))
    })
}

fn data(secret: &Object) -> BTreeMap<String, Vec<u8>> {
    let secret = facts::json(secret);
    let pairs = secret["data"].as_object().into_iter().flatten();
    pairs
        .filter_map(|(key, value)| Some((key.clone(), BASE64_STANDARD.decode(value.as_str()?).ok()?)))
        .collect()
}
