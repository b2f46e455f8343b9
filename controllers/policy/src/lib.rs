//! The meaning of network policies, and their incremental compiler, as pure code.
