//! The command line of `litek8s dev`, which is the same on every system.

#![allow(missing_docs, reason = "doc comments here are the text of --help, and flattened fields have none")]

mod up;

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;

use clap::{ArgMatches, Args, FromArgMatches, Subcommand, ValueEnum};
use litek8s_command::output::Output;
use serde::{Deserialize, Serialize};

pub use self::up::{Naming, Reach, Setup, UpOptions};
use crate::layout::Part;
use crate::member::Member;
use crate::name::ClusterName;
use crate::relay::Forwarded;
use crate::words::Words;

/// The port of WireGuard.
pub const WIREGUARD: u16 = 51820;

/// A throw-away cluster of several nodes on this machine.
#[derive(Debug, Args)]
pub struct Options {
    // This comes first, because parsing `command` consumes the matches.
    #[command(flatten)]
    pub(crate) given: Given,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// What every subcommand has in common.
#[derive(Debug)]
pub(crate) struct Given {
    /// The cluster that the subcommand works on, if any.
    pub(crate) cluster: Option<ClusterName>,
    pub(crate) words: Words,
}

impl FromArgMatches for Given {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let innermost = std::iter::successors(Some(matches), |it| Some(it.subcommand()?.1)).last();
        let cluster = innermost.and_then(|it| it.try_get_one("name").ok().flatten().cloned());
        let grammar = Command::augment_subcommands(clap::Command::new("dev"));
        Ok(Self { cluster, words: Words::of(&grammar, matches) })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// It has no flags of its own.
impl Args for Given {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a cluster, or repair a running one
    Up(Box<UpOptions>),
    /// Import images on all nodes
    Load {
        #[command(flatten)]
        cluster: Cluster,
        /// Names of images in Docker or Podman, archives from `docker save`, or OCI layouts in a tar
        /// file (plain, gzip or zstd); - reads standard input
        #[arg(required = true, value_name = "IMAGE|ARCHIVE")]
        archives: Vec<PathBuf>,
        /// Import the image under this name
        #[arg(long, short, value_name = "NAME")]
        tag: Option<String>,
    },
    /// Kill a server, witness or agent, like `kill -9`; a node's pods keep running
    Kill {
        #[command(flatten)]
        cluster: Cluster,
        /// server, server-2, …, witness, node-1, …
        #[arg(value_name = "MEMBER")]
        member: Member,
    },
    /// Start a killed server, witness or agent again, or switch a machine on
    Start {
        #[command(flatten)]
        cluster: Cluster,
        /// server, server-2, …, node-1, …
        #[arg(value_name = "MEMBER")]
        member: Member,
    },
    /// Cut the power of a node or server. It stays off until `start` or `reboot`
    PowerOff {
        #[command(flatten)]
        cluster: Cluster,
        /// node-1, node-2, …, server, server-2, …, witness
        #[arg(value_name = "NODE")]
        node: Member,
    },
    /// Reboot a node as if after a power cut. It loses its processes, mounts and network state, but
    /// keeps its files
    Reboot {
        #[command(flatten)]
        cluster: Cluster,
        /// node-1, node-2, …
        #[arg(value_name = "NODE")]
        node: Member,
    },
    /// Freeze a machine like a paused VM, until `resume`
    Pause {
        #[command(flatten)]
        cluster: Cluster,
        /// node-1, node-2, …, server, server-2, …, witness
        #[arg(value_name = "MEMBER")]
        member: Member,
    },
    /// Undo `pause`
    Resume {
        #[command(flatten)]
        cluster: Cluster,
        /// node-1, node-2, …, server, server-2, …, witness
        #[arg(value_name = "MEMBER")]
        member: Member,
    },
    /// Add delay, packet loss or a rate limit to the link of a home or machine, replacing earlier
    /// settings for that direction
    Shape {
        #[command(flatten)]
        cluster: Cluster,
        /// home-1, home-2, …, node-1, …, server, server-2, …
        #[arg(value_name = "MEMBER")]
        member: Member,
        /// The delay in each direction, at most 60000
        #[arg(long, value_name = "MILLISECONDS", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=60_000))]
        delay: u64,
        /// The rate in kbit/s, with a queue of one second [default: no limit]
        #[arg(long, value_name = "KBIT", value_parser = clap::value_parser!(u32).range(1..))]
        rate: Option<u32>,
        /// The percentage of frames to drop
        #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=100))]
        loss: u8,
        /// The direction to change
        #[arg(long, value_enum, default_value_t)]
        direction: Direction,
    },
    /// Undo `shape`
    Unshape {
        #[command(flatten)]
        cluster: Cluster,
        /// home-1, home-2, …, node-1, …, server, server-2, …
        #[arg(value_name = "MEMBER")]
        member: Member,
    },
    /// Drop all packets between two machines
    Cut {
        #[command(flatten)]
        cluster: Cluster,
        #[command(flatten)]
        between: Between,
        /// Drop only this kind of traffic
        #[arg(long, value_name = "PART")]
        only: Option<Part>,
    },
    /// Undo `cut`
    Heal {
        #[command(flatten)]
        cluster: Cluster,
        #[command(flatten)]
        between: Between,
    },
    /// Forward a UDP port of a home's router to a node behind it
    Forward {
        #[command(flatten)]
        cluster: Cluster,
        /// home-1, home-2, …
        #[arg(value_name = "HOME")]
        home: Member,
        /// The UDP port
        #[arg(long, default_value_t = WIREGUARD)]
        port: u16,
        /// The node; by default the first one behind the router
        #[arg(long, value_name = "NODE")]
        to: Option<Member>,
        /// Remove the port forwarding
        #[arg(long, conflicts_with = "to")]
        off: bool,
    },
    /// Switch a home's router off, and on again with an empty NAT table
    RestartRouter {
        #[command(flatten)]
        cluster: Cluster,
        /// home-1, home-2, …
        #[arg(value_name = "HOME")]
        home: Member,
        /// How long the router stays off, at most 3600
        #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(..=3600))]
        off_for: u64,
    },
    /// Cut a home's internet connection
    Disconnect {
        #[command(flatten)]
        cluster: Cluster,
        /// home-1, home-2, …
        #[arg(value_name = "HOME")]
        home: Member,
    },
    /// Undo `disconnect`
    Reconnect {
        #[command(flatten)]
        cluster: Cluster,
        /// home-1, home-2, …
        #[arg(value_name = "HOME")]
        home: Member,
    },
    /// Change a node's IPv4 address, as DHCP would, or a home's public address, and print the new
    /// address
    Renumber {
        #[command(flatten)]
        cluster: Cluster,
        /// node-1, node-2, …, home-1, home-2, …
        #[arg(value_name = "MEMBER")]
        member: Member,
    },
    /// Run commands as pods
    #[command(subcommand)]
    Pod(PodCommand),
    /// Run a command on a node, a server, or outside of the cluster
    Exec {
        #[command(flatten)]
        cluster: Cluster,
        /// node-1, node-2, …, outside, server, server-2, …, lan
        #[arg(value_name = "NODE")]
        member: Member,
        /// The command and its arguments
        #[arg(value_name = "CMD", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Show the cluster's machines, addresses and processes, and whether the API is ready
    Status {
        #[command(flatten)]
        cluster: Cluster,
        #[command(flatten)]
        output: Output,
        /// How the cluster is reached from outside of its container, as JSON
        #[arg(long, hide = true, value_parser = |text: &str| serde_json::from_str::<Forwarded>(text))]
        forwarded: Option<Forwarded>,
    },
    /// List the clusters on this machine
    List {
        #[command(flatten)]
        output: Output,
    },
    /// Stop a cluster and delete all of its data
    Down {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Be the init process of a cluster's container, and start the cluster again if it has run before
    #[command(hide = true)]
    Host {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// End a command that was started in a cluster's container
    #[command(hide = true)]
    Interrupt {
        /// The command's LITEK8S_DEV_CALL
        call: String,
    },
    /// Forward the ports of Services from this machine into a cluster's container
    #[command(hide = true)]
    Forwarder {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Become the init process of a node
    #[command(hide = true)]
    Boot {
        #[command(flatten)]
        cluster: Cluster,
        /// node-1, node-2, …
        node: Member,
    },
    /// Carry the frames of a shaped line
    #[command(hide = true)]
    Shaper {
        /// The line's port at its bridge
        port: String,
    },
    /// Connect the nodes to registries through this machine's network
    #[command(hide = true)]
    Proxy {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Publish the ports of Services on this machine's loopback
    #[command(hide = true)]
    Publish {
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Answer HTTP requests with a name, and /client with the client's address
    #[command(hide = true)]
    Respond {
        /// What to answer
        #[arg(long)]
        name: String,
        /// The TCP port
        #[arg(long)]
        port: u16,
    },
    /// Ask once and print the answer
    #[command(hide = true)]
    Request {
        /// http://ADDRESS[:PORT][/PATH]
        url: http::Uri,
        /// The address to ask from
        #[arg(long)]
        source: Option<IpAddr>,
        /// The end in time, in milliseconds
        #[arg(long, default_value_t = 2000)]
        timeout: u64,
    },
}

#[derive(Debug, Subcommand)]
pub enum PodCommand {
    /// Run a command as a pod, and delete the pod when the command exits
    Run(PodOptions),
}

#[derive(Debug, Args)]
pub struct PodOptions {
    #[command(flatten)]
    pub cluster: Cluster,
    /// node-1, node-2, …
    #[arg(value_name = "NODE")]
    pub node: Member,
    /// The Pod's name
    #[arg(value_name = "NAME")]
    pub pod: String,
    /// A label of the Pod; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    pub labels: Vec<(String, String)>,
    /// The command and its arguments
    #[arg(value_name = "CMD", required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub command: Vec<OsString>,
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("not KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Two members, in homes or out of them.
#[derive(Debug, Args)]
pub struct Between {
    /// server, server-2, …, node-1, …, home-1, …, outside
    #[arg(value_name = "MEMBER")]
    pub from: Member,
    /// The other machine
    #[arg(value_name = "OTHER")]
    pub to: Member,
    /// Apply only to packets from MEMBER to OTHER
    #[arg(long)]
    pub one_way: bool,
}

impl Between {
    /// In both directions.
    pub fn both(one: &Member, other: &Member) -> Self {
        Self { from: one.clone(), to: other.clone(), one_way: false }
    }
}

/// The directions of a line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Direction {
    /// What the member sends.
    Up,
    /// What the member receives.
    Down,
    /// Both directions.
    #[default]
    Both,
}

#[derive(Debug, Args)]
pub struct Cluster {
    /// The cluster's name
    #[arg(long, default_value = crate::name::DEFAULT_NAME)]
    pub name: ClusterName,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    fn parse(line: &str) -> Result<Command, clap::Error> {
        Line::try_parse_from(std::iter::once("dev").chain(line.split(' '))).map(|line| line.options.command)
    }

    #[test]
    fn everything_after_the_node_is_the_command() {
        for line in ["exec node-1 -- ip -br addr", "exec node-1 ip -br addr"] {
            let Command::Exec { member, command, .. } = parse(line).unwrap() else { panic!("{line}") };
            assert_eq!(member, Member::Node(1));
            assert_eq!(command, ["ip", "-br", "addr"]);
        }
    }

    #[test]
    fn a_line_means_the_same_after_it_was_spelled_again() {
        let options = |words: Vec<OsString>| Line::try_parse_from(words).unwrap().options;
        for (line, cluster) in [
            ("dev up --node-name server=a,node-1=b --egress --api-vip 192.0.2.9 --name ci", Some("ci")),
            ("dev exec node-1 sh -c true -- --name other", Some("default")),
            ("dev pod run --name ci node-1 web --label a=b --label c= -- sleep -1", Some("ci")),
            ("dev load -t app:1 -", Some("default")),
            ("dev cut node-2 node-1 --one-way --only udp", Some("default")),
            ("dev status -ojson", Some("default")),
            ("dev respond --name web --port 80", None),
            ("dev list", None),
        ] {
            let first = options(line.split(' ').map(OsString::from).collect());
            let second = options(first.given.words.arguments());
            assert_eq!(format!("{:?}", first.command), format!("{:?}", second.command));
            assert_eq!(first.given.cluster.as_ref().map(ClusterName::as_str), cluster, "{line}");
        }
    }

    #[test]
    fn a_bad_line_is_refused() {
        for line in [
            "up --nodes 0",
            "up --nodes 65",
            "up --servers 6",
            "up --runtime docker",
            "up --dual-stack",
            "up --engine containerd",
            "up --image=--privileged",
            "up --api-port 0",
            "load",
            "reboot",
            "power-off",
            "kill",
            "cut server",
            "cut server node-1 --only ham",
            "pause",
            "shape home-1 --loss 101",
            "shape home-1 --rate 0",
            "shape home-1 --delay 60001",
            "forward",
            "renumber",
            "restart-router home-1 --off-for 3601",
            "pod run node-1 web",
            "pod run node-1 web --label app -- true",
            "forward home-1 --off --to node-1",
            "up --name a-b",
            "exec router -- ls",
            "exec node-1",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
