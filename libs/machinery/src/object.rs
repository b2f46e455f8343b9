//! What all objects have in common, for code that holds them as JSON: `metadata` and the conditions of a status.

pub mod condition;
pub mod metadata;
