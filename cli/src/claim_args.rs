//! The flags that `litek8s volume`, `backup` and `restore` share with their subcommands.

use litek8s_client::transport;
use litek8s_command::ClientArgs;

/// The cluster and the namespace of the claims that a command is about.
#[derive(Debug, clap::Args)]
pub(crate) struct ClaimArgs {
    #[command(flatten)]
    client: ClientArgs,
    /// The namespace of the PVCs; by default the context's namespace, or all namespaces for `list`
    #[arg(long, short, value_name = "NAME", global = true)]
    namespace: Option<String>,
}

impl ClaimArgs {
    /// The value of `-n`. As with kubectl, an empty value is none.
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref().filter(|name| !name.is_empty())
    }

    /// A client whose default namespace is that of `-n`, or else that of the context.
    pub(crate) async fn connect(&self) -> anyhow::Result<kube::Client> {
        let mut config = self.client.config().await?;
        if let Some(namespace) = self.namespace() {
            namespace.clone_into(&mut config.default_namespace);
        }
        // The library would repeat for minutes what a stopped agent or a disruption budget refuses.
        config.default_retry = false;
        transport::command_client(config)
    }
}
