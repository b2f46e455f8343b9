//! The one way to open a [`Server`]. A new setting is a method here, or a field of [`ControllerOptions`].

use anyhow::Context;
use futures::future::BoxFuture;
use tokio::net::TcpListener;

use super::{CredentialOptions, Server};
use crate::options::{ControllerOptions, HardeningOptions, OidcOptions, Options};
use crate::server;

/// The settings of a server that is not open yet.
#[must_use]
pub struct ServerBuilder {
    options: Options,
    controllers: ControllerOptions,
    oidc: OidcOptions,
    hardening: HardeningOptions,
    credentials: CredentialOptions,
    default_snapshots: bool,
    inherited: Option<Vec<TcpListener>>,
}

impl ServerBuilder {
    pub(super) fn new(options: Options) -> Self {
        Self {
            options,
            controllers: ControllerOptions::default(),
            oidc: OidcOptions::default(),
            hardening: HardeningOptions::default(),
            credentials: CredentialOptions::default(),
            default_snapshots: true,
            inherited: None,
        }
    }

    /// Sets the flags of the built-in controllers.
    pub fn controllers(self, controllers: ControllerOptions) -> Self {
        Self { controllers, ..self }
    }

    /// Sets the issuers whose ID tokens are accepted.
    pub fn oidc(self, oidc: OidcOptions) -> Self {
        Self { oidc, ..self }
    }

    /// Sets the flags that restrict what clients may do.
    pub fn hardening(self, hardening: HardeningOptions) -> Self {
        Self { hardening, ..self }
    }

    /// Sets the flags for the tokens and the kubeconfig that the server writes.
    pub fn credentials(self, credentials: CredentialOptions) -> Self {
        Self { credentials, ..self }
    }

    /// Sets whether snapshots are taken even if the options name no passphrase; they are by default.
    pub fn default_snapshots(self, default_snapshots: bool) -> Self {
        Self { default_snapshots, ..self }
    }

    /// Also listens on these sockets, in place of those that the process has inherited. Their owner can keep them open
    /// from one server to the next.
    pub fn listeners(self, inherited: Vec<TcpListener>) -> Self {
        Self { inherited: Some(inherited), ..self }
    }

    /// Creates or reads the keys, recovers the store and opens the listeners. This may wait for the network or for
    /// another server. To stop it meanwhile, drop the future; for the data that is the same as a crash.
    pub fn open(self) -> BoxFuture<'static, anyhow::Result<Server>> {
        Box::pin(async move {
            let inherited = match self.inherited {
                Some(inherited) => inherited,
                None => server::inherited().context("cannot use an inherited socket")?,
            };
            Server::recover(
                self.options,
                self.controllers,
                self.oidc,
                self.hardening,
                self.credentials,
                self.default_snapshots,
                inherited,
            )
            .await
        })
    }
}
