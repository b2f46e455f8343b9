//! The decisions of the workload controllers, as pure code.
