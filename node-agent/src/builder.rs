//! How a program starts the agent. A new setting is a method of [`Builder`].

use futures::future::BoxFuture;
use litek8s_daemon::serve::Readiness;
use litek8s_kubelet::node_key::ServerKey;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{ComponentOptions, Options, PodOptions, RuntimeOption};

/// An agent that is not running yet. Without [`components`](Self::components) it serves VIPs, gateways and the mesh.
#[must_use]
pub struct Builder {
    options: Options,
    components: ComponentOptions,
    readiness: Readiness,
    server_key: ServerKey,
}

impl Builder {
    /// An agent with these flags.
    pub fn new(options: Options) -> Self {
        let components = ComponentOptions::only(PodOptions::new(RuntimeOption::None));
        Self { options, components, readiness: Readiness::new(""), server_key: watch::channel(None).1 }
    }

    /// Also runs the components that `components` switches on. To run pods, the program's `main` must begin with
    /// `litek8s_runtime::supervisor::main`, because the pods' supervisors are the same program.
    pub fn components(self, components: ComponentOptions) -> Self {
        Self { components, ..self }
    }

    /// Reports in `readiness` what `/readyz` says.
    pub fn readiness(self, readiness: Readiness) -> Self {
        Self { readiness, ..self }
    }

    /// Encrypts the Secrets that the node saves with this key of its machine's server, instead of a key of its own.
    pub fn server_key(self, server_key: ServerKey) -> Self {
        Self { server_key, ..self }
    }

    /// Keeps this node configured as the API's objects demand, until `shutdown`. The configuration stays in the kernel
    /// after that, so traffic continues.
    ///
    /// # Errors
    /// When the flags are contradictory, there is neither a certificate nor a token, the kernel refuses access, or
    /// another agent runs on this node. An unreachable API is not an error.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        self.readiness.unready("the agent is starting");
        Box::pin(crate::run::run_or_cleanup(
            self.options,
            self.components,
            self.readiness,
            self.server_key,
            shutdown,
        ))
    }
}
