//! Throw-away clusters on one machine: every node is a network namespace, and the links between them can be cut.
//! A node that runs pods also has mounts and cgroups of its own.
//!
//! The lab runs the other components only through the command line of the `litek8s` binary. It does not touch the
//! host's network, except for listening sockets on its loopback: the API, and the published ports of Services.
//!
//! The command line is that of `litek8s-dev`, which runs this crate in a container for users who are not root.
//!
//! `dev up --like-installer` runs the processes and flags of `litek8s install`. Without it, a server is a node only on
//! request, and then in a second process that connects over the LAN. Pods and Services are then dual-stack, servers are
//! given their addresses, and there is no configuration file or `--manage-firewall`.
//!
//! These differences from an installed cluster remain in both cases. The tests in `compat/install` cover the other
//! side.
//!
//! | in the lab | why |
//! | --- | --- |
//! | Sysctls are not managed, so conntrack has the kernel's defaults. | Most of them would change the whole host. |
//! | A node without a runtime does not manage a firewall. | It shares `/run`, and so firewalld, with the host. |
//! | Nodes have no firewall or NetworkManager of their own. | Each is a new network namespace. |
//! | A process stays dead until `dev start` or `dev up`. | Tests decide how long a fault lasts. |
//! | The agent starts the pods' parent process. | Nodes have no systemd. |
//! | Limits and OOM scores are inherited from the caller. | The host's programs matter more when memory runs out. |
//! | Only the kernel and the container runtime are checked first. | The other checks concern a whole machine. |
//! | Names and paths are given as flags. | Nodes share the host's file system, and some share its name. |
//! | A server's data is in `/run`, or on a disk image of its own. | Tests can fill or freeze that disk alone. |
//! | The server, or `litek8s lb`, inherits a loopback socket of the host. | The host has no route into the cluster. |
//! | With `ipv6Only`, servers listen on `[::]`. | The machines have no IPv4 address. |
//! | Images are pulled through a proxy, and upstream DNS needs `--egress`. | Nodes have no route to the internet. |
//! | Kernel, processors, memory and clock are the host's. | Nodes are namespaces. |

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
pub use litek8s_dev::{ClusterName, Direction, Home, Layout, Member, Nat, Options, Part, Runtime};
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
