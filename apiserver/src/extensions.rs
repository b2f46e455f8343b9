//! CustomResourceDefinitions: their validation, the resources that they make the server serve, and the CEL rules and
//! conversion of their objects.
//!
//! Unlike in kube-apiserver, the response that creates a definition already has its status, so no client has to wait.

mod condition;
mod conversion;
mod custom;
mod definition;
mod embedded;
mod formats;
mod names;
mod served;
mod validate;
mod versions;

pub(crate) use definition::Definitions;
pub(crate) use names::settle_among;
pub(crate) use served::{follow, load, look_again};

/// The finalizer that keeps a definition until all its objects are deleted.
pub(crate) const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// Group, version and plural name of the CustomResourceDefinition resource.
pub(crate) const DEFINITIONS: (&str, &str, &str) =
    ("apiextensions.k8s.io", "v1", "customresourcedefinitions");

#[cfg(test)]
mod tests;
