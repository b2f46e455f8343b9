//! What `litek8s backup` and `litek8s restore` share: the backups in a repository, the secrets that open it, and the jobs
//! that nodes run on it.

pub(crate) mod catalog;
pub(crate) mod credentials;
pub(crate) mod damage;
pub(crate) mod jobs;
pub(crate) mod reach;
pub(crate) mod recovery_file;
pub(crate) mod time;
