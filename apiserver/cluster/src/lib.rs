//! What makes servers a cluster, below the Kubernetes API: the Raft port, joining, the witness, the records that members
//! keep about each other, the encryption of their files, snapshots, and the requests that administer servers.
//!
//! Nothing here serves the API. The server's routes and background tasks call into this crate. It builds for
//! macOS and Windows too, where only the client commands use it.
//!
//! One ConfigMap lists the desired members, and the leader reconciles Raft with it. Joining and removing are therefore
//! idempotent, work through any server, and survive an interruption. A witness gives two servers the third vote that
//! they lack, without the state machine, which is the expensive part of a server.
//!
//! Members call each other in a binary format of our own, over TLS 1.3 with certificates that only members have. Each
//! certificate names its member's ID. The API accepts only present members. The Raft port refuses only former ones,
//! because a lagging follower must accept a leader that it has not heard of.
//!
//! After a lost majority, one data directory becomes a cluster with a new ID, offline. An old server that comes back is
//! refused by that ID, and must join again.

pub mod api_vip;
pub mod backup;
pub mod certificates;
pub mod cluster_key;
pub mod encryption;
pub mod features;
pub mod flags;
pub mod health;
pub mod introduction;
pub mod join_tokens;
pub mod joining;
pub mod last_start;
pub mod lease;
mod listener;
pub mod live;
pub mod membership;
pub mod metrics;
pub mod options;
pub mod outward;
pub mod passphrase;
pub mod peers;
pub mod protocol;
pub mod quorum;
pub mod raft_port;
pub mod record;
pub mod recover;
pub mod reset;
mod retry;
pub mod revocation;
pub mod roster;
pub mod shared;
pub mod snapshot;
pub mod storage;
pub mod subject;
pub mod succession;
pub mod tls;
pub mod version;
mod wire;
pub mod witness;
