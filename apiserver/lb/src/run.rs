//! Starts and stops the load balancer.

use std::sync::Arc;

use anyhow::Context;
use futures::future::BoxFuture;
use litek8s_daemon::lock::DirectoryLock;
use litek8s_daemon::metrics::Metrics;
use litek8s_daemon::serve::{self, Readiness};
use litek8s_daemon::servers::{MOST_SERVERS, ServersFile, merged};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::metrics::LbMetrics;
use crate::pass::{self, Passing};
use crate::trust::{Believer, Trust};
use crate::watch::Watch;

/// Passes connections until `shutdown` is cancelled.
///
/// # Errors
/// When the flags contradict each other or the address cannot be listened on. Unreachable servers are no error.
pub fn run(options: Options, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let _lock = match &options.state_dir {
            Some(directory) => Some(DirectoryLock::acquire(directory).await?),
            None => None,
        };
        let listener = match inherited().context("failed to use the socket passed by LISTEN_FDS")? {
            Some(listener) => listener,
            None => serve::listen(options.listen).await?,
        };
        run_on(listener, options, shutdown).await
    })
}

/// The socket that the parent process opened for this one, by the protocol of `sd_listen_fds(3)`.
fn inherited() -> std::io::Result<Option<TcpListener>> {
    let Some(listener) = listenfd::ListenFd::from_env().take_tcp_listener(0)? else { return Ok(None) };
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener).map(Some)
}

async fn run_on(listener: TcpListener, options: Options, shutdown: CancellationToken) -> anyhow::Result<()> {
    let believer = Believer::new(Trust::new(&options)?)?;
    if believer.trust == Trust::Anybody {
        tracing::warn!(
            "no --ca-file, --ca-hash or --token-file was given, so the load balancer does not verify the \
         servers; only clients verify them"
        );
    }
    let all = Metrics::default();
    let metrics = LbMetrics::new(&all);
    let ready = Readiness::new("no API server was checked yet");
    let health = match options.metrics_listen {
        Some(address) => {
            let listener = serve::listen(address).await.context("--metrics-listen")?;
            Some(tokio::spawn(serve::serve(listener, all, ready.clone(), shutdown.clone())))
        }
        None => None,
    };
    let (believer, _) = watch::channel(Arc::new(believer));
    let (order, told) = watch::channel(Arc::default());
    let (fails, failed) = mpsc::channel(MOST_SERVERS);
    let watch = Watch {
        given: merged(options.servers),
        file: options.state_dir.as_deref().map(ServersFile::of),
        believer,
        order,
        failed,
        metrics: metrics.clone(),
        ready,
    };
    // The checks continue until the last connection is closed, because connections must end with their servers.
    let passed = CancellationToken::new();
    let watching = tokio::spawn(watch.run(passed.clone()));
    pass::serve(listener, Passing { order: told, failed: fails, metrics }, shutdown).await;
    passed.cancel();
    watching.await.context("the health check task stopped unexpectedly")?;
    if let Some(health) = health {
        health.await.context("the metrics server stopped unexpectedly")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
