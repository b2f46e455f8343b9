//! What all client commands share: the flags that choose a cluster, kubectl's `KIND/NAME`, the flag `-o` with tables,
//! sizes and ages ([`output`]), and advice after a failed request. [`contexts`] adds a cluster to the user's
//! kubeconfig. No command is defined here.

mod advice;
pub mod contexts;
mod credentials;
mod kinds;
mod kubeconfig;
pub mod output;

pub use advice::{advise, failure};
pub use credentials::{Expired, NEW_KUBECONFIG, TlsFailure};
pub use kinds::{KINDS, is_name, name_of, split_kind};
pub use kubeconfig::{AllNamespaces, ClientArgs};
