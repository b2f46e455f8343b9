//! Takes the steps from one state without a fault to the next, and checks what has to outlast them.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, within};

use super::SETTLE_TIMEOUT;
use super::applications::ARCHIVE;
use super::connections::Connection;
use super::injector::Injector;
use super::model::{Fault, app_of};
use super::monitor::Monitor;
use super::schedule::Step;
use super::survivors::{Silences, Survivors};
use crate::failures::await_checkpoint;

/// After this time, the log names the clients that were served last.
const SLOW: Duration = Duration::from_secs(10);

pub(super) struct Episodes<'a, 'b> {
    pub(super) cluster: &'a Cluster,
    pub(super) monitor: &'a Monitor<'b>,
    pub(super) injector: Injector<'a>,
}

impl Episodes<'_, '_> {
    /// For faults that last until clients are served, and so may become long.
    pub(super) async fn overlapping(&mut self, steps: &[Step]) -> Result<()> {
        let (before, mut silences) = (self.survivors()?, Silences::default());
        for step in steps {
            self.take(step).await?;
            silences.update(&self.monitor.checker().model, *step == Step::Settle, Instant::now());
        }
        self.expect_survivors(&before, &silences)
    }

    /// For silences that are short by their schedule. Only a power cut excuses a loss, and connections stay open
    /// for eight seconds.
    pub(super) async fn harmless(&mut self, steps: &[Step]) -> Result<()> {
        let (before, mut silences) = (self.survivors()?, Silences::default());
        let mut connections = Connection::open_all(self.monitor, &before.pods)?;
        if let [Step::Begin(silence), Step::Pause(duration), ..] = steps
            && *duration > Duration::from_secs(8)
        {
            connections.retain(|connection| connection.outlasts_long(silence));
        }
        for step in steps {
            if let Step::Begin(fault) = step {
                connections.retain(|connection| connection.outlasts(fault));
            }
            if let Step::Begin(Fault::PowerOff(node)) = step {
                silences.excused.insert(node.clone());
            }
            self.take(step).await?;
            connections.iter_mut().try_for_each(Connection::send)?;
        }
        println!("{} connections have to be open", connections.len());
        connections.into_iter().try_for_each(Connection::verify)?;
        self.expect_survivors(&before, &silences)
    }

    fn survivors(&self) -> Result<Survivors> {
        within(SETTLE_TIMEOUT, "the single replica", || {
            let found = Survivors::observe(self.cluster)?;
            ensure!(found.pods.iter().any(|pod| app_of(pod) == ARCHIVE), "{ARCHIVE} is not ready");
            Ok(found)
        })
    }

    fn expect_survivors(&self, before: &Survivors, silences: &Silences) -> Result<()> {
        // A pod that had a stand-in is ready again with its node's next report.
        let count = within(SETTLE_TIMEOUT, "the same pods", || {
            before.verify(&Survivors::observe(self.cluster)?, &silences.excused)
        })?;
        println!("{count} processes and conditions are as before; excused: {:?}", silences.excused);
        Ok(())
    }

    pub(super) async fn take(&mut self, step: &Step) -> Result<()> {
        let (cluster, monitor, injector) = (self.cluster, self.monitor, &mut self.injector);
        let now = jiff::Timestamp::now();
        match step {
            Step::Begin(fault) | Step::End(fault) => {
                println!("{now:.3} {step:?}");
                // The checker counts a fault from before its injection until after its end.
                let active = matches!(step, Step::Begin(_));
                monitor.checker().set(fault, true);
                injector.set(fault, active).await?;
                monitor.checker().set(fault, active);
            }
            Step::ReplaceWriters(_) if !monitor.checker().model.has_quorum() => {}
            Step::ReplaceWriters(node) => injector.replace_writers(node)?,
            Step::Shape(home, direction, shape) => cluster.lab.shape(home, *direction, *shape).await?,
            Step::Pause(duration) => tokio::time::sleep(*duration).await,
            Step::Settle => {
                let (begun, mut slowest) = (Instant::now(), String::new());
                let served = within(SETTLE_TIMEOUT, "the clients", || match monitor.no_violation() {
                    Ok(()) => {
                        monitor.checker().settle().map(Ok).inspect_err(|error| slowest = error.to_string())
                    }
                    Err(violation) => Ok(Err(violation)),
                })??;
                println!(
                    "{now:.3} {served} clients have to be served, and are after {:.1?}",
                    begun.elapsed()
                );
                if begun.elapsed() > SLOW {
                    println!("until then {slowest}");
                }
                // The model expects these nodes to remember the endpoints that they have just used.
                let online = monitor.checker().model.nodes_with_api();
                online.iter().try_for_each(|node| await_checkpoint(cluster, node))?;
            }
        }
        monitor.no_violation()
    }
}
