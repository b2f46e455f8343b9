//! Kubernetes object machinery as pure functions: built-in types as data, decoding, defaults, validation, patches,
//! server-side apply, tables, discovery and OpenAPI. Nothing here does I/O or reads a clock.
//!
//! One table describes the types (fields, protobuf numbers, list and merge keys, defaults), and another the kinds
//! (verbs, columns, field selectors). Each of the functions above interprets these tables, so a new kind is a new row.
//! Custom resources use the same interpreters with the schema of their CRD, so the two cannot drift apart.
//!
//! YAML is read with `serde-saphyr`, which gives `yes` and `0755` the meaning that they have for kubectl. `serde_yaml`
//! is deprecated.

pub mod field;
pub mod gvk;
pub mod object;
pub mod status;
pub mod time;

pub mod resource;
pub mod schema;
pub mod types;

pub mod cron;
pub mod decode;
pub mod defaults;
pub mod duration;
pub mod json;
pub mod jsonpath;
pub mod pattern;
pub mod protobuf;
pub use litek8s_reconcile::quantity;
pub mod validate;
pub mod warn;

pub mod discovery;
pub mod openapi;
pub mod table;

pub mod selector;

pub mod apply;
pub mod managed;
pub mod patch;

#[cfg(test)]
mod hostile;
