//! What objects use of a ResourceQuota. Admission charges writes by it, and the controller keeps the quota's status.

mod count;
pub mod scope;
pub mod usage;

pub use count::Counter;
pub(crate) use count::{is_recounted, status};
