//! The schedule of a CronJob, in the dialect of `robfig/cron`'s standard parser, which Kubernetes documents: five
//! fields, names of months and weekdays, ranges, steps, `?`, `@daily` and the like, and `@every 1h30m`. It is
//! implemented here because the cron crates accept another syntax (seconds, `7`, `L`, `#`) and combine `*/2` with a day
//! of the week differently.

use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ToSpan};

/// A schedule without any time within this many years has none at all.
const HORIZON: i16 = 5;
const MINUTE: i64 = 60;

/// A schedule.
#[derive(Debug, Clone)]
pub enum Schedule {
    /// At a fixed interval of whole seconds.
    Every(SignedDuration),
    /// At local times in a time zone.
    At(Clock, TimeZone),
}

/// What is wrong with a schedule, in the words of `robfig/cron`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The duration after `@every` is invalid.
    #[error("failed to parse duration {0}")]
    Duration(String),
    /// The word after `@` is unknown.
    #[error("unrecognized descriptor: {0}")]
    Descriptor(String),
    /// There are not five fields, but these.
    #[error("expected exactly 5 fields, found {}: [{}]", .0.len(), .0.join(" "))]
    FieldCount(Vec<String>),
    /// A range has several steps.
    #[error("too many slashes: {0}")]
    Slashes(String),
    /// A range has more than two ends.
    #[error("too many hyphens: {0}")]
    Hyphens(String),
    /// A range has the step 0.
    #[error("step of range should be a positive number: {0}")]
    ZeroStep(String),
    /// A value is neither a number nor a name.
    #[error("failed to parse int from {0}")]
    Number(String),
    /// The start of a range, the field's minimum, and the range.
    #[error("beginning of range ({0}) below minimum ({1}): {2}")]
    BelowMinimum(u32, u32, String),
    /// The end of a range, the field's maximum, and the range.
    #[error("end of range ({0}) above maximum ({1}): {2}")]
    AboveMaximum(u32, u32, String),
    /// The start of a range, its lower end, and the range.
    #[error("beginning of range ({0}) beyond end of range ({1}): {2}")]
    Reversed(u32, u32, String),
}

/// The allowed values of each field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clock {
    minute: Field,
    hour: Field,
    day: Field,
    month: Field,
    weekday: Field,
}

/// The allowed values of one field as a bit set; `any` is set for `*` and `?`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Field {
    bits: u64,
    any: bool,
}

impl Field {
    fn has(self, number: i8) -> bool {
        u32::try_from(number).is_ok_and(|number| self.bits & (1 << number) != 0)
    }
}

const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// The range of a field, and names for its values, starting with the lowest.
struct Bounds {
    least: u32,
    most: u32,
    names: &'static [&'static str],
}

const MINUTES: Bounds = Bounds { least: 0, most: 59, names: &[] };
const HOURS: Bounds = Bounds { least: 0, most: 23, names: &[] };
const DAYS: Bounds = Bounds { least: 1, most: 31, names: &[] };
const MONTH: Bounds = Bounds { least: 1, most: 12, names: &MONTHS };
const WEEKDAY: Bounds = Bounds { least: 0, most: 6, names: &WEEKDAYS };

/// A name that is not in the time zone database.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown time zone {0}")]
pub struct UnknownZone(String);

/// The time zone with this name; UTC without a name.
pub fn zone(name: Option<&str>) -> Result<TimeZone, UnknownZone> {
    match name {
        None => Ok(TimeZone::UTC),
        Some(name) => TimeZone::get(name).map_err(|_| UnknownZone(name.to_owned())),
    }
}

impl Schedule {
    /// Parses a schedule.
    pub fn parse(text: &str, zone: TimeZone) -> Result<Self, ScheduleError> {
        let fields = match text {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            _ => text,
        };
        if let Some(duration) = fields.strip_prefix("@every ") {
            let nanos =
                crate::duration::parse(duration).ok_or_else(|| ScheduleError::Duration(text.to_owned()))?;
            return Ok(Self::Every(SignedDuration::from_secs((nanos / 1_000_000_000).max(1))));
        }
        if fields.starts_with('@') {
            return Err(ScheduleError::Descriptor(text.to_owned()));
        }
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let [minute, hour, day, month, weekday] = fields.as_slice() else {
            return Err(ScheduleError::FieldCount(fields.iter().map(|&field| field.to_owned()).collect()));
        };
        let clock = Clock {
            minute: field(minute, &MINUTES)?,
            hour: field(hour, &HOURS)?,
            day: field(day, &DAYS)?,
            month: field(month, &MONTH)?,
            weekday: field(weekday, &WEEKDAY)?,
        };
        Ok(Self::At(clock, zone))
    }

    /// The first time after `after`; `None` if there is none within five years.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Every(every) => Timestamp::from_second(after.as_second()).ok()?.checked_add(*every).ok(),
            Self::At(clock, zone) => clock.next(after, zone),
        }
    }

    /// The latest time in the interval from `after` (exclusive) to `now` (inclusive), and an estimate of how many there
    /// were.
    pub fn latest(&self, after: Timestamp, now: Timestamp) -> Option<(Timestamp, i64)> {
        let first = self.next(after).filter(|first| *first <= now)?;
        let elapsed = now.as_second() - first.as_second();
        if let Self::Every(every) = self {
            let times = elapsed / every.as_secs();
            return Some((first.checked_add(*every * i32::try_from(times).ok()?).ok()?, times + 1));
        }
        // Binary search for the last second after which another time up to now follows; that time is the latest one.
        let (mut low, mut high) = (after.as_second(), now.as_second());
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            let next = self.next(Timestamp::from_second(middle).ok()?);
            if next.is_some_and(|next| next <= now) { low = middle } else { high = middle }
        }
        let latest = self.next(Timestamp::from_second(low).ok()?).filter(|latest| *latest <= now)?;
        let gap = self.next(first).map_or(i64::MAX, |second| second.as_second() - first.as_second());
        Some((latest, elapsed / gap.max(1) + 1))
    }
}

impl Clock {
    fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let minute = after.as_second().div_euclid(MINUTE) + 1;
        let mut at = Timestamp::from_second(minute * MINUTE).ok()?;
        let horizon = at.to_zoned(zone.clone()).year() + HORIZON;
        loop {
            let shown = at.to_zoned(zone.clone());
            if shown.year() > horizon {
                return None;
            }
            let date = shown.date();
            at = if !self.month.has(date.month()) {
                midnight(date.first_of_month().checked_add(1.month()).ok()?, zone)?
            } else if !self.is_day(date) {
                midnight(date.tomorrow().ok()?, zone)?
            } else if !self.hour.has(shown.hour()) {
                // Adds elapsed time, so that an hour that is skipped by daylight saving time is skipped here too.
                at.checked_add(SignedDuration::from_secs((60 - i64::from(shown.minute())) * MINUTE)).ok()?
            } else if !self.minute.has(shown.minute()) {
                at.checked_add(SignedDuration::from_secs(MINUTE)).ok()?
            } else {
                return Some(at);
            };
        }
    }

    /// If both the day of the month and the day of the week are restricted, one match suffices.
    fn is_day(&self, date: Date) -> bool {
        let day = self.day.has(date.day());
        let weekday = self.weekday.has(date.weekday().to_sunday_zero_offset());
        if self.day.any || self.weekday.any { day && weekday } else { day || weekday }
    }
}

fn midnight(date: Date, zone: &TimeZone) -> Option<Timestamp> {
    Some(date.to_zoned(zone.clone()).ok()?.timestamp())
}

fn field(text: &str, bounds: &Bounds) -> Result<Field, ScheduleError> {
    let mut field = Field { bits: 0, any: false };
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (range, step) = match part.split_once('/') {
            Some((_, step)) if step.contains('/') => return Err(ScheduleError::Slashes(part.to_owned())),
            Some((range, step)) => (range, Some(number(step)?)),
            None => (part, None),
        };
        let (low, high) = range.split_once('-').map_or((range, None), |(low, high)| (low, Some(high)));
        let all = matches!(low, "*" | "?");
        let (start, end) = if all {
            (bounds.least, bounds.most)
        } else {
            let start = named(low, bounds)?;
            match high {
                Some(high) if high.contains('-') => return Err(ScheduleError::Hyphens(part.to_owned())),
                Some(high) => (start, named(high, bounds)?),
                // With a step, an open range extends to the maximum.
                None => (start, if step.is_some() { bounds.most } else { start }),
            }
        };
        let Bounds { least, most, .. } = bounds;
        if start < *least {
            return Err(ScheduleError::BelowMinimum(start, *least, part.to_owned()));
        }
        if end > *most {
            return Err(ScheduleError::AboveMaximum(end, *most, part.to_owned()));
        }
        if start > end {
            return Err(ScheduleError::Reversed(start, end, part.to_owned()));
        }
        let step = step.unwrap_or(1);
        if step == 0 {
            return Err(ScheduleError::ZeroStep(part.to_owned()));
        }
        field.any |= all && step == 1;
        let mut at = start;
        while at <= end {
            field.bits |= 1 << at;
            at = at.saturating_add(step);
        }
    }
    Ok(field)
}

fn named(text: &str, bounds: &Bounds) -> Result<u32, ScheduleError> {
    let known = bounds.names.iter().position(|name| name.eq_ignore_ascii_case(text));
    match known.and_then(|at| u32::try_from(at).ok()) {
        Some(at) => Ok(at + bounds.least),
        None => number(text),
    }
}

fn number(text: &str) -> Result<u32, ScheduleError> {
    text.parse().map_err(|_| ScheduleError::Number(text.to_owned()))
}

#[cfg(test)]
mod tests;
