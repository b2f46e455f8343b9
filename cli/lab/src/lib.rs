//! Throw-away clusters on one machine: every node is a network namespace, and the links between them can be cut.
//! A node that runs pods also has mounts and cgroups of its own.
//!
//! The lab runs the other components only through the command line of the `litek8s` binary. It does not touch the
//! host's network, except for listening sockets on its loopback: the API, and the published ports of Services.
//!
//! The command line is that of `litek8s-dev`, which runs this crate in a container for users who are not root.

mod cable;
mod line;
mod topology;

mod clock;
mod context;
mod cut;
mod delay;
mod disk;
mod down;
mod egress;
mod faults;
mod foreground;
mod host_port;
mod inside;
mod kubeconfig_copy;
mod latency;
mod load;
mod logs;
mod machine;
mod network;
mod outage;
mod pod;
mod power;
mod probe;
mod process;
mod proxy;
mod publish;
mod ready;
mod router;
mod setup;
mod shape;
mod start;
mod state;
mod up;

mod lab;

mod list;
mod request;
mod respond;
mod status;

mod hollow;
mod observer;
mod pulse;
mod replica;
mod samples;
mod tasks;
mod traffic;
mod wait;

mod run;
mod running_pod;
mod up_command;

pub use cable::{Cable, Segment};
pub use clock::ServerClock;
pub use delay::Delay;
pub use disk::{Disk, Frozen};
pub use hollow::HollowNodes;
pub use lab::{Lab, LabBuilder, LabOptions};
pub use latency::Latency;
pub use line::Shape;
pub use litek8s_dev::Options;
pub use litek8s_dev::internal::{ClusterName, Direction, Home, Layout, Member, Nat, Part, Runtime};
pub use litek8s_kernel::Netns;
pub use logs::logs;
pub use observer::{Answerers, Observer, Seen};
pub use power::Stopped;
pub use process::{Process, Role, Running};
pub use pulse::Pulse;
pub use replica::Replica;
pub use request::{Request, request};
pub use run::run;
pub use running_pod::RunningPod;
pub use samples::Samples;
pub use tasks::Tasks;
pub use topology::{Interface, Route, Topology};
pub use traffic::Traffic;
pub use wait::{PATIENCE, eventually, within};
