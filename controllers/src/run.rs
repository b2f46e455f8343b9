//! Starts the enabled controllers and stops them in order: as a process of their own (`litek8s controllers`), inside
//! the API server, or with a client of the caller's.

use anyhow::ensure;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use kube::Client;
use litek8s_daemon::metrics::Metrics;
use litek8s_daemon::serve::{self, Readiness};
use tokio_util::sync::CancellationToken;

use crate::connect::{self, InProcess};
use crate::gateway::GatewayController;
use crate::install;
use crate::lease::Election;
use crate::mesh::MeshController;
use crate::metrics::ControllerMetrics;
use crate::options::{Options, Settings};
use crate::runtime::{self, Watches};
use crate::vip::VipController;

/// `litek8s controllers`: runs the controllers whenever this process holds the Lease, until `shutdown`.
pub fn run(options: Options, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(run_elected(options, shutdown))
}

async fn run_elected(options: Options, shutdown: CancellationToken) -> anyhow::Result<()> {
    let settings = options.settings();
    ensure!(
        settings.vips || settings.gateways || settings.mesh,
        "--vips, --gateways and --mesh are all false: nothing is left to do"
    );
    let (registry, readiness) = (Metrics::default(), Readiness::new("the Lease was not read yet"));
    let metrics = ControllerMetrics::new(&registry);
    let client = connect::from_kubeconfig(options.kubeconfig.as_deref(), &metrics.requests).await?;
    if let Some(address) = options.listen {
        let listener = serve::listen(address).await?;
        tokio::spawn(serve::serve(listener, registry, readiness.clone(), shutdown.clone()));
    }
    let election = Election::new(client.clone(), &options.namespace, readiness);
    election
        .lead(shutdown, |term| {
            let (client, settings, metrics) = (client.clone(), settings.clone(), metrics.clone());
            async move { run_with_client(client, settings, metrics, term).await }
        })
        .await
}

/// Runs the controllers inside the API server's process, which calls this during its term as leader. The VIP and gateway
/// controllers stand by while other controllers hold the Lease in `kube-system`; the mesh controller always works.
pub fn run_in_process(
    access: InProcess,
    settings: Settings,
    metrics: ControllerMetrics,
    shutdown: CancellationToken,
) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let client = connect::in_process(&access, &metrics.requests)?;
        match shutdown.run_until_cancelled(install::definitions(&client, &settings)).await {
            Some(installed) => installed?,
            None => return Ok(()),
        }
        let mesh = Settings { vips: false, gateways: false, ..settings.clone() };
        let elected = Settings { mesh: false, ..settings };
        let election = Election::built_in(client.clone());
        let lead = election.lead(shutdown.clone(), |term| -> BoxFuture<'static, anyhow::Result<()>> {
            let (client, settings, metrics) = (client.clone(), elected.clone(), metrics.clone());
            Box::pin(
                async move { leading(&metrics, Box::pin(work(client, &settings, &metrics, term))).await },
            )
        });
        tokio::try_join!(lead, Box::pin(work(client.clone(), &mesh, &metrics, shutdown))).map(drop)
    })
}

/// Runs the controllers with the given client until `shutdown`. The caller must make sure that no other process runs
/// them.
pub fn run_with_client(
    client: Client,
    settings: Settings,
    metrics: ControllerMetrics,
    shutdown: CancellationToken,
) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        leading(&metrics, async {
            match shutdown.run_until_cancelled(install::definitions(&client, &settings)).await {
                Some(installed) => installed?,
                None => return Ok(()),
            }
            Box::pin(work(client, &settings, &metrics, shutdown)).await
        })
        .await
    })
}

/// Reports in the metrics that this process leads while `work` runs.
async fn leading<T>(metrics: &ControllerMetrics, work: impl Future<Output = T>) -> T {
    metrics.leading.set(1);
    let result = work.await;
    metrics.leading.set(0);
    result
}

async fn work(
    client: Client,
    settings: &Settings,
    metrics: &ControllerMetrics,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let (watches, mut all) = (Watches::new(client), Vec::new());
    if settings.vips {
        let controller = VipController::new(&watches, settings, metrics.vips.clone());
        all.push(runtime::run(controller, shutdown.clone()).boxed());
    }
    if settings.gateways {
        let controller = GatewayController::new(&watches, settings, metrics.gateways.clone());
        all.push(runtime::run(controller, shutdown.clone()).boxed());
    }
    if settings.mesh {
        let controller = MeshController::new(&watches, settings, metrics.mesh.clone());
        all.push(runtime::run(controller, shutdown.clone()).boxed());
    }
    join_all(all).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spawnable<T: Send + 'static>(
        _: impl FnOnce(InProcess, Settings, ControllerMetrics, CancellationToken) -> T,
    ) {
    }

    #[test]
    fn the_controllers_can_be_spawned() {
        spawnable(run_in_process);
    }
}
