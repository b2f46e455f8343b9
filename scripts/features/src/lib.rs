//! Has no code, and nothing depends on it.
//!
//! Cargo gives a dependency the features that the selected packages ask for, so `-p A` and `-p B` build tokio, hyper and
//! everything above them twice. This package asks for every dependency of the workspace: with `-p litek8s-features`
//! beside any other package, a command uses the same builds as `--workspace`.
