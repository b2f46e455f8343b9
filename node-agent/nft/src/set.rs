//! Named sets and maps.
//!
//! Exact keys belong into plain (hash) sets, where a change costs microseconds. Deleting one element from an interval
//! set with several columns costs about 4 ms at 10,000 elements.

use std::collections::BTreeMap;

use crate::{Datum, Field, Verdict};

/// The columns of an element's key.
pub type Key = Vec<Datum>;

/// Elements by their keys.
pub type Elements = BTreeMap<Key, Value>;

/// What a set maps its keys to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Data {
    /// Nothing: it is no map.
    None,
    /// Verdicts.
    Verdict,
    /// Values with these columns.
    Fields(Vec<Field>),
}

/// The value of an element.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// An element of a set.
    None,
    /// An element of a verdict map.
    Verdict(Verdict),
    /// An element of another map.
    Data(Vec<Datum>),
}

impl From<Verdict> for Value {
    fn from(verdict: Verdict) -> Self {
        Self::Verdict(verdict)
    }
}

impl<const N: usize> From<[Datum; N]> for Value {
    fn from(data: [Datum; N]) -> Self {
        Self::Data(data.into())
    }
}

/// The declaration of a set or map: everything but its elements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetType {
    /// The key's columns, at most five. Empty for a set in the kernel that the model cannot express.
    pub key: Vec<Field>,
    /// The type of the values.
    pub data: Data,
    /// Whether keys may be ranges.
    pub interval: bool,
    /// For a set that rules fill ([`Statement::Update`](crate::Statement::Update)), the most elements that it holds.
    /// They time out, and are no part of the model: they are neither read with the table nor compared.
    pub dynamic: Option<u32>,
}

impl SetType {
    /// The type of a set that the model cannot express. It equals no desired one.
    pub const FOREIGN: Self = Self { key: Vec::new(), data: Data::None, interval: false, dynamic: None };

    /// Whether a set of this type can hold this key.
    pub fn admits_key(&self, key: &[Datum]) -> bool {
        fit(key, &self.key, self.interval)
    }

    /// Whether a set of this type can hold this value.
    pub fn admits_value(&self, value: &Value) -> bool {
        match (&self.data, value) {
            (Data::None, Value::None) | (Data::Verdict, Value::Verdict(_)) => true,
            (Data::Fields(fields), Value::Data(data)) => fit(data, fields, false),
            _ => false,
        }
    }
}

fn fit(data: &[Datum], fields: &[Field], ranges: bool) -> bool {
    data.iter().map(|datum| datum.field()).eq(fields.iter().copied())
        && (ranges || !data.iter().any(|datum| datum.is_range()))
}

/// A set or map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Set {
    /// Its declaration.
    pub kind: SetType,
    /// Its elements. Ranges must not overlap.
    pub elements: Elements,
}

impl Set {
    /// An empty set.
    pub fn new(key: impl Into<Vec<Field>>) -> Self {
        Self::of(key.into(), Data::None)
    }

    /// An empty map to values with the columns `data`.
    pub fn map(key: impl Into<Vec<Field>>, data: impl Into<Vec<Field>>) -> Self {
        Self::of(key.into(), Data::Fields(data.into()))
    }

    /// An empty map to verdicts.
    pub fn verdict_map(key: impl Into<Vec<Field>>) -> Self {
        Self::of(key.into(), Data::Verdict)
    }

    fn of(key: Vec<Field>, data: Data) -> Self {
        SetType { key, data, interval: false, dynamic: None }.into()
    }

    /// Lets keys be ranges.
    #[must_use]
    pub fn interval(mut self) -> Self {
        self.kind.interval = true;
        self
    }

    /// Lets rules add up to `size` elements, which time out. The kernel allocates buckets for all of them at once,
    /// except at its default size of 65,535.
    #[must_use]
    pub fn dynamic(mut self, size: u32) -> Self {
        self.kind.dynamic = Some(size);
        self
    }

    /// Adds an element to a set.
    pub fn insert(&mut self, key: impl Into<Key>) {
        self.elements.insert(key.into(), Value::None);
    }

    /// Adds an element to a map, or changes its value.
    pub fn put(&mut self, key: impl Into<Key>, value: impl Into<Value>) {
        self.elements.insert(key.into(), value.into());
    }
}

impl From<SetType> for Set {
    fn from(kind: SetType) -> Self {
        Self { kind, elements: Elements::new() }
    }
}
