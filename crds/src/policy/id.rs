//! The identifier of a set, and the digest of compiled content.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// 64 bits that follow from content alone, so every compiler arrives at the same. Written as 16 hexadecimal digits.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(pub u64);

impl Id {
    /// The digest of nothing.
    pub const EMPTY: Id = Id(0);
}

/// The digest of a collection is the wrapping sum of the digests of its elements, in any order.
impl std::iter::Sum for Id {
    fn sum<I: Iterator<Item = Id>>(ids: I) -> Id {
        Id(ids.fold(0, |sum, id| sum.wrapping_add(id.0)))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        u64::from_str_radix(&text, 16).map(Id).map_err(serde::de::Error::custom)
    }
}
