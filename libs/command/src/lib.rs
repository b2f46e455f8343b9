//! What all client commands share: the choice of a cluster, kubectl's `KIND/NAME`, and advice after a failed request.

mod advice;
pub mod contexts;
mod credentials;
mod kinds;
mod kubeconfig;
pub mod output;

pub use advice::{advise, failure};
pub use credentials::{Expired, NEW_KUBECONFIG, TlsFailure};
pub use kinds::{KINDS, is_name, name_of, split_kind};
pub use kubeconfig::{KUBECONFIG_HELP, Overrides, config, named_config};
