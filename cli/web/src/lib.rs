//! `litek8s ui`: a read-only live page of a cluster, served on loopback.
//!
//! `watch` keeps a `Snapshot` up to date with the user's own credentials. The pure functions of `view` turn it into the
//! JSON that `api` serves, and the page in `page/` polls it. `guard` decides which requests are answered. Nothing but
//! GET requests is sent to the cluster, and the browser cannot choose their paths.
//!
//! The page consists of ES modules without a build step, typed by `types.d.ts`. A new file needs a line in `assets`.
//! `make e2e T=ui::` drives the page in Chromium, and `SCREENSHOTS=DIR` keeps pictures of it.

mod api;
mod assets;
mod browser;
mod connect;
mod disks;
mod findings;
mod guard;
mod hidden;
mod log;
mod log_search;
mod manifest;
mod memo;
mod pulse;
mod reply;
mod server;
mod usage;
mod view;
mod watch;

use std::io::Write;
use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use futures::future::BoxFuture;
use litek8s_command::ClientArgs;
use litek8s_daemon::eprintln;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use api::Api;
use guard::Secret;

/// Flags of `litek8s ui`.
#[derive(Debug, Clone, Args)]
pub struct Options {
    /// Which cluster to ask.
    #[command(flatten)]
    pub client: ClientArgs,
    /// The namespace to show if you are not allowed to list all namespaces; the context's namespace
    /// by default
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// The port to listen on at 127.0.0.1; a free port by default
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    pub port: u16,
    /// Print the URL without opening a browser
    #[arg(long)]
    pub no_open: bool,
}

/// Prints the page's address, and serves it until `shutdown` is cancelled.
///
/// # Errors
/// When the kubeconfig is unusable, the cluster does not answer, or the port is in use.
pub fn run(options: Options, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let Some(connected) = shutdown.run_until_cancelled(connect::connect(&options)).await else {
            return Ok(());
        };
        let (client, target) = connected?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, options.port)).await.with_context(|| {
            format!("failed to listen on 127.0.0.1:{}; omit --port to use a free port", options.port)
        })?;
        let secret = Secret::generate()?;
        let url = format!("http://{}/#secret={}", listener.local_addr()?, secret.reveal());
        eprintln!(
            "Showing context {:?}, read-only. Do not share this address. Press Ctrl-C to stop.",
            target.context
        );
        writeln!(std::io::stdout(), "{url}").context("failed to print the address")?;
        let _launch_file = if options.no_open { None } else { browser::open(&url) };

        let objects = watch::Shared::default();
        let mut tasks = watch::start(&client, &target.namespace, &objects);
        let pulse = pulse::start(client.clone(), &target.namespace, &mut tasks);
        server::serve(listener, secret, Arc::new(Api::new(client, target, objects, pulse)), shutdown).await;
        Ok(())
    })
}
