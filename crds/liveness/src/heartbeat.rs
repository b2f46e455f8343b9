//! The renewal of an agent's Lease that changes no report, and so is only passed to the leader of litek8s servers.
//!
//! The leader stores such renewals later, for readers that have only the API. It marks those writes, which are no sign
//! of life to an observer: it has had the heartbeats themselves.
//!
//! Only an agent that has joined with a token sends heartbeats. It still writes its Lease when its reports change, when
//! it has just connected, and after a renewal has failed or a server has refused a heartbeat. A server refuses if the
//! built-in controllers do not hold their Lease, if it cannot reach the leader, or if the stored Lease has another
//! digest.
//!
//! While heartbeats are on time, the leader stores them every 10 s, with a duration that is 10 s longer. If a node
//! fails together with the leader, its Lease keeps that duration, so commands call its agent silent only after up to
//! 17.5 s. Verdicts and VIPs do not wait for that.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;

use crate::timeouts::Timeouts;

/// Annotation of a Lease: it repeats `renewTime` if the leader has written that. An agent's own write leaves it behind.
pub const ANNOTATION_STORED_AT: &str = "litek8s.dev/heartbeat-stored-at";
/// Annotation of an agent's Lease: the `leaseDurationSeconds` of the heartbeat that the leader has stored.
pub const ANNOTATION_SECONDS: &str = "litek8s.dev/heartbeat-seconds";

const PREFIX: &str = "/v1-litek8s/kubelets/";

/// One heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The agent's node.
    pub node: Arc<str>,
    /// The [`digest`] of the Lease as the agent last wrote it. A heartbeat renews no other.
    pub digest: u64,
    /// Its `renewTime`, by the node's clock. It is stored, and never compared with an observer's.
    pub time: Timestamp,
    /// What the agent declares.
    pub timeouts: Timeouts,
    /// Whether it also renews the node's Lease in `kube-node-lease`.
    pub node_lease: bool,
}

impl Heartbeat {
    /// See the fields.
    pub fn new(node: &str, digest: u64, time: Timestamp, timeouts: Timeouts, node_lease: bool) -> Self {
        Self { node: node.into(), digest, time, timeouts, node_lease }
    }

    /// The path and query of its `POST`, which has no body.
    pub fn to_path(&self) -> String {
        let Self { node, digest, time, timeouts, node_lease } = self;
        let (time, seconds) = (time.as_millisecond(), timeouts.lease_duration_seconds());
        format!(
            "{PREFIX}{node}/heartbeat?digest={digest:x}&time={time}&seconds={seconds}&nodeLease={node_lease}"
        )
    }

    /// The reverse of [`Self::to_path`]. Unknown parameters are ignored.
    pub fn from_path(path: &str) -> Option<Self> {
        let (node, query) = path.strip_prefix(PREFIX)?.split_once("/heartbeat?")?;
        let get = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let digest = u64::from_str_radix(get("digest")?, 16).ok()?;
        let millis = get("time")?.parse::<i64>().ok().filter(|millis| *millis >= 0)?;
        let time = Timestamp::from_millisecond(millis).ok()?;
        let timeouts = Timeouts::declared(Some(get("seconds")?.parse().ok()?));
        Some(Self::new(node, digest, time, timeouts, get("nodeLease")?.parse().ok()?))
    }
}

/// What a leader adds to a Lease when it stores a heartbeat there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredHeartbeat {
    /// The `renewTime` that the leader wrote. If the Lease has another one, the agent has written it since.
    pub renew_time: Option<String>,
    /// The `leaseDurationSeconds` that the agent declared.
    pub seconds: Option<i32>,
}

impl StoredHeartbeat {
    /// Reads it from a Lease. `annotation` looks up an annotation by name.
    pub fn decode<'a>(annotation: impl Fn(&str) -> Option<&'a str>) -> Self {
        Self {
            renew_time: annotation(ANNOTATION_STORED_AT).map(str::to_owned),
            seconds: annotation(ANNOTATION_SECONDS).and_then(|text| text.parse().ok()),
        }
    }

    /// The annotations to set.
    pub fn encode(self) -> impl Iterator<Item = (&'static str, String)> {
        let renew_time = self.renew_time.map(|time| (ANNOTATION_STORED_AT, time));
        renew_time.into_iter().chain(self.seconds.map(|seconds| (ANNOTATION_SECONDS, seconds.to_string())))
    }
}

/// The 64-bit FNV-1a hash of a Lease's annotations, without those of this module. It detects accidents, such as a
/// delayed write that has overwritten a newer one. Servers and agents of all versions compute the same.
pub fn digest(annotations: &BTreeMap<String, String>) -> u64 {
    let reports = annotations
        .iter()
        .filter(|(name, _)| ![ANNOTATION_STORED_AT, ANNOTATION_SECONDS].contains(&name.as_str()));
    let bytes = reports.flat_map(|(name, value)| [name, value]).flat_map(|text| text.bytes().chain([0xff]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_read_from_its_path_within_bounds() {
        let time = Timestamp::from_millisecond(1_800_000_000_123).unwrap();
        let heartbeat = Heartbeat::new("n1.example", u64::MAX, time, Timeouts::declared(Some(9)), true);
        assert_eq!(Heartbeat::from_path(&format!("{}&later=1", heartbeat.to_path())), Some(heartbeat));
        let read = |query: &str| Heartbeat::from_path(&format!("{PREFIX}n1/heartbeat?{query}"));
        let longest = read("digest=0&time=0&seconds=2000000000&nodeLease=false").unwrap();
        assert_eq!(longest.timeouts.lease_duration_seconds(), 14);
        for query in [
            "",
            "digest=0&time=0&seconds=6",
            "digest=x&time=0&seconds=6&nodeLease=true",
            "digest=0&time=-1&seconds=6&nodeLease=true",
            "digest=0&time=9000000000000000000&seconds=6&nodeLease=true",
        ] {
            assert_eq!(read(query), None, "{query}");
        }
    }

    #[test]
    fn the_digest_covers_what_the_leader_does_not_write() {
        let of = |pairs: &[(&str, &str)]| {
            digest(&pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
        };
        assert_eq!(of(&[("a", "b")]), 0xd2b3_7181_9297_f98a);
        assert_eq!(
            of(&[("a", "b"), (ANNOTATION_STORED_AT, "now"), (ANNOTATION_SECONDS, "6")]),
            of(&[("a", "b")])
        );
        assert_ne!(of(&[("a", "b")]), of(&[("ab", "")]));
    }
}
