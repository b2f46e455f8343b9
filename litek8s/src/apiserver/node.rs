//! The flags of a server's own node. They are derived from those of `litek8s agent`, and parsed by its parser, so a new
//! flag of the agent is one of the server too.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use litek8s_apiserver::options::Options;
use litek8s_daemon::join_token::TokenSource;
use litek8s_node_agent as agent;

/// The server has flags with these names, and sets those of its agent itself.
const SET_BY_SERVER: [&str; 7] =
    ["server", "token", "token-file", "data-dir", "node-name", "node-ip", "node-external-ip"];
/// These are for agents of other clusters, or end the process.
const NOT_IN_SERVER: [&str; 5] = ["kubeconfig", "in-cluster", "cni-config-dir", "agent-namespace", "cleanup"];

/// This machine as a node.
#[derive(Debug, Args)]
#[command(mut_args = only_with_node_dir())]
pub(super) struct Node {
    /// Make this machine a node too: run its agent in this process, with this state directory (usually
    /// /var/lib/litek8s/agent)
    #[arg(long = "node-dir", value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    #[command(flatten)]
    flags: AgentFlags,
    #[command(flatten)]
    pub(super) components: agent::ComponentOptions,
}

impl Node {
    /// The options of this machine's agent, if it is to run. It joins at `url`.
    pub(super) fn agent(
        self,
        url: &str,
        token: TokenSource,
        server: Options,
    ) -> Result<Option<agent::Options>, clap::Error> {
        let Some(state_dir) = self.dir else { return Ok(None) };
        let words = ["agent", "--server", url].map(OsString::from).into_iter().chain(self.flags.0);
        Ok(Some(agent::Options {
            token,
            node_name: Some(server.node_name()),
            node_ip: server.node_ip,
            node_external_ip: server.node_external_ip,
            state_dir,
            ..agent::Options::from_arg_matches(&agent_command().try_get_matches_from(words)?)?
        }))
    }
}

/// The flags that a server takes only if it is a node.
pub(crate) fn node_flags() -> Command {
    agent::ComponentOptions::augment_args(AgentFlags::augment_args(Command::new("node")))
}

/// Makes the flags of the agent require `--node-dir`.
fn only_with_node_dir() -> impl Fn(Arg) -> Arg {
    let agent = node_flags();
    move |flag| {
        if agent.get_arguments().any(|known| known.get_id() == flag.get_id()) {
            flag.requires("dir").help_heading("The node (with --node-dir)")
        } else {
            flag
        }
    }
}

fn agent_command() -> Command {
    agent::Options::augment_args(Command::new("agent"))
}

/// The flags of [`agent::Options`] that the server passes on. Each has its name as its ID, and no alias: the agent's
/// `listen` is not the server's.
fn passed_flags() -> Vec<Arg> {
    let passed = |flag: &Arg| {
        let name =
            flag.get_long().filter(|name| !SET_BY_SERVER.contains(name) && !NOT_IN_SERVER.contains(name))?;
        Some(flag.clone().id(name.to_owned()).alias(None))
    };
    agent_command().get_arguments().filter_map(passed).collect()
}

/// Those of [`passed_flags`] that are given, as words of a command line.
#[derive(Debug)]
struct AgentFlags(Vec<OsString>);

impl Args for AgentFlags {
    fn augment_args(command: Command) -> Command {
        command.args(passed_flags())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for AgentFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut words = Vec::new();
        for flag in passed_flags() {
            let name = flag.get_id().as_str();
            let is_given = matches.value_source(name) == Some(ValueSource::CommandLine);
            for value in matches.get_raw(name).filter(|_| is_given).into_iter().flatten() {
                let mut word = OsString::from(format!("--{name}"));
                if flag.get_action().takes_values() {
                    word.extend(["=".as_ref(), value]);
                }
                words.push(word);
            }
        }
        Ok(Self(words))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::apiserver::Arguments;

    fn agent_of(flags: &str) -> Result<Option<agent::Options>, clap::Error> {
        let line = format!("apiserver --data-dir d --listen 127.0.0.1:1 {flags}");
        let matches =
            Arguments::augment_args(Command::new("apiserver")).try_get_matches_from(line.split(' '))?;
        let Arguments { node, options, .. } = Arguments::from_arg_matches(&matches)?;
        node.agent("https://127.0.0.1:1", TokenSource::file(PathBuf::from("token")), options)
    }

    #[test]
    fn a_server_has_every_flag_of_an_agent() {
        let cli = crate::cli::command();
        let [agent, server] = ["agent", "apiserver"].map(|name| {
            BTreeSet::from_iter(cli.find_subcommand(name).unwrap().get_arguments().filter_map(Arg::get_long))
        });
        assert_eq!(&agent - &server, NOT_IN_SERVER.into());
    }

    #[test]
    fn its_agent_gets_the_values_and_otherwise_its_defaults() {
        let flags = "--wireguard-endpoint a.example:1,b.example:2 --port-mapping false --wireguard-port 7";
        assert!(agent_of(flags).unwrap_err().to_string().contains("--node-dir"));
        let given = agent_of(&format!("--node-dir n {flags}")).unwrap().unwrap();
        assert_eq!(
            given.wireguard_endpoint,
            ["a.example:1", "b.example:2"].map(|text| text.parse().unwrap())
        );
        assert_eq!((given.port_mapping, given.wireguard_port), (false, 7));
        let plain = agent_of("--node-dir n").unwrap().unwrap();
        assert_eq!((plain.port_mapping, plain.wireguard_port, plain.listen), (true, 51_820, None));
    }
}
