//! Time series in a ring of fixed size, and PromQL over them, with the semantics of Prometheus 2.42.
//!
//! ```text
//! text of a scrape ─► Store ─► series, compressed ─┐
//! text of a query ──► Query ─► typed tree ─────────┴─► Value
//! ```
//! Nothing here has a clock: times are milliseconds since the Unix epoch and arrive as arguments, and the caller says
//! when a query has run for too long.

mod budget;
mod eval;
mod exposition;
mod labels;
mod number;
mod query;
mod store;

pub use budget::MAX_QUERY_BYTES;
pub use eval::{MAX_STEPS, Sample, Value};
pub use labels::{Labels, NAME};
pub use number::{format_value, parse_duration, seconds_to_millis};
pub use query::Query;
pub use store::{Metadata, RETENTION, Store};

/// Why a query has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It is not PromQL, or is over a limit of its text or range.
    #[error("{0}")]
    Invalid(String),
    /// It is PromQL, and uses what is named here.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// It has no meaning for the series that it selects.
    #[error("{0}")]
    Execution(String),
    /// It needs more than [`MAX_QUERY_BYTES`].
    #[error(
        "the query needs more than {} MiB of memory: select fewer series, or use a shorter range or a longer step",
        MAX_QUERY_BYTES >> 20
    )]
    TooLarge,
    /// The caller has ended it.
    #[error("the query was cancelled")]
    Cancelled,
}

type Result<T, E = Error> = std::result::Result<T, E>;
