//! Decides what an occurrence becomes: a new Event, a higher count of an earlier one, or nothing. The limits are those
//! of client-go's Event correlator.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

/// The token bucket of a series: its size, and the time in which it gains a token.
const BURST: i32 = 25;
const REFILL: SignedDuration = SignedDuration::from_mins(5);
/// The different messages of a series that get an Event each. All further ones share one.
const MAX_MESSAGES: usize = 9;
/// A series that was quiet for this long has room for new messages again.
const COMBINE_TIMEOUT: SignedDuration = SignedDuration::from_mins(10);
/// The series that are remembered.
const MAX_SERIES: usize = 4096;
/// How much of the object's name begins the Event's name, which has at most 253 bytes.
const NAME_PREFIX: usize = 200;

/// The type of an Event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventType {
    /// Progress.
    Normal,
    /// Something that may need attention.
    Warning,
}

impl EventType {
    /// The value of an Event's field `type`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// Something that happened to an object.
#[derive(Debug, Clone)]
pub struct Occurrence {
    /// The component that reports it.
    pub component: String,
    /// The object.
    pub object: ObjectReference,
    /// Whether it may need attention.
    pub type_: EventType,
    /// What happened, in CamelCase.
    pub reason: String,
    /// The text for users.
    pub message: String,
    /// When it happened.
    pub time: Timestamp,
}

impl Occurrence {
    /// The namespace of its Event.
    pub fn namespace(&self) -> &str {
        self.object.namespace.as_deref().filter(|name| !name.is_empty()).unwrap_or("default")
    }

    /// The Event, as JSON. `host` is the node of the component, if it has one.
    pub fn event(&self, counted: &Counted, host: Option<&str>) -> Value {
        let mut event = json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": counted.name, "namespace": self.namespace()},
            "involvedObject": self.object, "type": self.type_.as_str(), "reason": self.reason,
            "message": counted.message, "count": counted.count,
            "firstTimestamp": Time(counted.first), "lastTimestamp": Time(self.time),
            "source": {"component": self.component}, "reportingComponent": self.component,
        });
        if let Some(host) = host {
            event["source"]["host"] = json!(host);
            event["reportingInstance"] = json!(host);
        }
        event
    }

    /// The merge patch that adds this occurrence to an Event that exists.
    pub fn repetition(&self, counted: &Counted) -> Value {
        json!({"count": counted.count, "lastTimestamp": Time(self.time), "message": counted.message})
    }

    /// A hash that is equal for the occurrences of one series.
    fn series(&self) -> u64 {
        let ObjectReference { kind, namespace, name, uid, field_path, .. } = &self.object;
        let object = [kind, namespace, name, uid, field_path].map(|part| part.as_deref().unwrap_or_default());
        let rest = [self.component.as_str(), self.type_.as_str(), self.reason.as_str()];
        object.into_iter().chain(rest).fold(FNV_OFFSET, hash)
    }
}

/// The Event that has to be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counted {
    /// Its name.
    pub name: String,
    /// Its message.
    pub message: String,
    /// How many occurrences this process has counted for it.
    pub count: i32,
    /// The time of the first of them.
    pub first: Timestamp,
}

/// What follows the object's name in the name of an Event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Naming {
    /// A hash of the content, so that a new leader continues the Events of the one before it.
    #[default]
    ByContent,
    /// The time of the first occurrence, for a writer that may be allowed only to create Events.
    ByTime,
}

/// Counts equal occurrences, combines many similar ones, and limits the rate of each series.
#[derive(Debug, Default)]
pub struct Correlator {
    naming: Naming,
    series: BTreeMap<u64, Series>,
    /// The last suffix of [`Naming::ByTime`]: nanoseconds, raised where the clock does not tell two Events apart.
    suffix: u64,
}

/// The Events of one component, object, type and reason. It holds hashes, because a server remembers thousands.
#[derive(Debug)]
struct Series {
    uid: u64,
    events: Vec<Entry>,
    /// When the token bucket is full again.
    full_at: Timestamp,
    last: Timestamp,
}

#[derive(Debug)]
struct Entry {
    /// The hash of the series and the message; for combined messages, that of the series alone.
    content: u64,
    suffix: u64,
    count: i32,
    first: Timestamp,
}

impl Correlator {
    /// A correlator that has counted nothing.
    pub fn new(naming: Naming) -> Self {
        Self { naming, ..Self::default() }
    }

    /// Removes the series of the object with this UID.
    pub fn forget(&mut self, uid: &str) {
        let uid = hash(FNV_OFFSET, uid);
        self.series.retain(|_, series| series.uid != uid);
    }

    /// Counts an occurrence. Returns `None` when its series is over the rate limit; the next write includes it.
    pub fn count(&mut self, occurrence: &Occurrence) -> Option<Counted> {
        let (Occurrence { object, message, .. }, time) = (occurrence, occurrence.time);
        let key = occurrence.series();
        if self.series.len() >= MAX_SERIES && !self.series.contains_key(&key) {
            self.evict();
        }
        let series = self.series.entry(key).or_insert_with(|| Series {
            uid: hash(FNV_OFFSET, object.uid.as_deref().unwrap_or_default()),
            events: Vec::with_capacity(1),
            full_at: time,
            last: time,
        });
        let content = hash(key, message);
        let known = series.events.iter().position(|entry| entry.content == content);
        let was_quiet = time.duration_since(series.last) > COMBINE_TIMEOUT;
        if known.is_none() && was_quiet && series.events.len() >= MAX_MESSAGES {
            series.events.clear();
        }
        series.last = time;
        let index = known.unwrap_or(series.events.len().min(MAX_MESSAGES));
        let is_combined = index == MAX_MESSAGES;
        if index == series.events.len() {
            let content = if is_combined { key } else { content };
            self.suffix = u64::try_from(time.as_nanosecond()).unwrap_or(0).max(self.suffix + 1);
            let suffix = if self.naming == Naming::ByTime { self.suffix } else { content };
            series.events.push(Entry { content, suffix, count: 0, first: time });
        }
        let entry = &mut series.events[index];
        entry.count = entry.count.saturating_add(1);
        let full_at = series.full_at.max(time).checked_add(REFILL).ok()?;
        if full_at.duration_since(time) > REFILL * BURST {
            return None;
        }
        series.full_at = full_at;
        let prefix: String = object.name.iter().flat_map(|name| name.chars()).take(NAME_PREFIX).collect();
        Some(Counted {
            name: format!("{}.{:016x}", prefix.trim_end_matches(['.', '-']), entry.suffix),
            message: if is_combined {
                format!("(combined from similar events): {message}")
            } else {
                message.clone()
            },
            count: entry.count,
            first: entry.first,
        })
    }

    /// Removes the quarter of the series that was quiet longest, so that few calls have to search them.
    fn evict(&mut self) {
        let mut by_age = Vec::from_iter(self.series.iter().map(|(key, series)| (series.last, *key)));
        for (_, key) in by_age.select_nth_unstable(MAX_SERIES / 4).0 {
            self.series.remove(key);
        }
    }
}

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;

/// Continues a 64-bit FNV-1a hash, which is the same in every release. A zero byte ends the part, so that the
/// boundaries matter.
fn hash(start: u64, part: &str) -> u64 {
    part.bytes().chain([0]).fold(start, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests;
