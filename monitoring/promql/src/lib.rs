//! Time series in a ring of fixed size, and PromQL over them.
