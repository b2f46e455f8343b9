//! CronJobs: the schedule must be valid and the time zone known.

use litek8s_machinery::cron::{Schedule, zone};
use litek8s_machinery::field::FieldError;
use litek8s_machinery::object::metadata;
use serde_json::Value;

use super::{Strategy, WriteContext};

/// The longest name in bytes. The names of its Jobs are eleven characters longer, and must still be valid label values.
const NAME: usize = 52;

/// The behaviour of CronJobs.
pub(super) struct CronJob;

impl Strategy for CronJob {
    fn validate(&self, _: &WriteContext<'_>, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let mut errors = Vec::new();
        let name = metadata::text(object, "name");
        if old.is_none() && name.len() > NAME {
            let detail = format!("must be no more than {NAME} characters");
            errors.push(FieldError::invalid("metadata.name", name, detail));
        }
        errors.extend(time_zone(&object["spec"]["timeZone"]));
        let schedule = object["spec"]["schedule"].as_str().unwrap_or_default();
        if schedule.contains("TZ") {
            let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
            errors.push(FieldError::invalid("spec.schedule", schedule, detail));
        } else if !schedule.is_empty()
            && let Err(error) = Schedule::parse(schedule, jiff::tz::TimeZone::UTC)
        {
            errors.push(FieldError::invalid("spec.schedule", schedule, error.to_string()));
        }
        errors
    }
}

fn time_zone(value: &Value) -> Option<FieldError> {
    let name = value.as_str()?;
    let detail = if name.is_empty() {
        "timeZone must be nil or non-empty string".to_owned()
    } else if name.eq_ignore_ascii_case("local") {
        "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones".to_owned()
    } else {
        // The database finds a name in any case. Other programs that read the CronJob do not.
        match zone(Some(name)) {
            Ok(found) if found.iana_name() == Some(name) => return None,
            Ok(_) | Err(_) => format!("unknown time zone {name}"),
        }
    };
    Some(FieldError::invalid("spec.timeZone", name, detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_zone_is_spelled_as_in_the_database() {
        for name in ["UTC", "Etc/UTC", "Europe/Berlin", "US/Eastern"] {
            assert!(time_zone(&name.into()).is_none(), "{name}");
        }
        for name in ["utc", "europe/berlin", "Etc/Unknown", "Local", ""] {
            assert!(time_zone(&name.into()).is_some(), "{name}");
        }
    }
}
