//! Label and field selectors, by which lists, watches and controllers choose objects.
//!
//! The parsers accept what kube-apiserver accepts and fail with its messages, because clients print them.

mod field;
mod label;
mod lex;
mod parse;
mod syntax;

pub use field::{FieldSelector, FieldTerm};
pub use label::{LabelSelector, Operator, Requirement};

/// Why a selector is invalid, in the wording of kube-apiserver.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SelectorError(pub String);

#[cfg(test)]
mod tests;
