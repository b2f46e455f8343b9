//! The images of a node: pulls, imports, unpacked layers, garbage collection. Knows no Kubernetes types.
//!
//! ```text
//! neighbours ──┐
//! registry ─► pull ───┐
//!                     ├─► unpack ─► store: layers ◄─ records ◄─ names ─► Image
//! archive ──► import ─┘
//! ```
//!
//! Everything that comes from a registry or an archive is untrusted: it is bounded by [`Limits`] and checked against
//! its digest, and the kernel never follows a link in it. Several processes may use one [`Store`] at once.
//!
//! The distribution protocol is written here, on `reqwest`, because `oci-client` reads manifests and tokens without a
//! size limit and has no client certificates.

mod digest;
mod error;
mod image;
mod json;
mod manifest;
mod platform;
mod reference;

mod quota;
mod rootfs;
mod stream;
mod tar;
mod unpack;

mod credential;
mod import;
mod pull;
mod store;

pub use credential::{Credential, DockerConfigError};
pub use digest::Digest;
pub use error::StoreError;
pub use image::{Image, ImageConfig, ImageEntry};
pub use import::{ImportOptions, Imported};
pub use pull::{BlobReader, BlobStage, FailedOffer, Neighbours, Offer, PullError, RegistryOptions};
pub use quota::{Limits, Progress};
pub use reference::{Reference, ReferenceError};
pub use store::{Blob, Collected, Contents, Description, GcPolicy, ImageSummary, Lookup, Removal, Store};
