//! The agent's flags that concern network policy.

/// Whether this node enforces network policies.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "network-policy")]
#[command(next_help_heading = "Network policy")]
pub struct PolicyOptions {
    /// Whether this node enforces network policies and checks its pods' source addresses; false removes its rules. The
    /// default is true, and false with --in-cluster
    #[arg(long, value_name = "BOOL")]
    pub policy: Option<bool>,
}
