//! A list of paths whose size on the wire is limited.

use serde::{Deserialize, Serialize};

/// The most paths that a [`Paths`] names.
const MAX_NAMED: usize = 10_000;

/// A number of paths, of which the first 10,000 are named.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Paths {
    /// How many there are.
    pub count: u64,
    /// The first of them.
    pub named: Vec<String>,
}

impl Paths {
    /// Adds a path.
    pub fn push(&mut self, path: String) {
        self.count += 1;
        if self.named.len() < MAX_NAMED {
            self.named.push(path);
        }
    }

    /// Adds all of `other`.
    pub fn append(&mut self, other: Self) {
        let count = self.count + other.count;
        other.named.into_iter().for_each(|path| self.push(path));
        self.count = count;
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}
