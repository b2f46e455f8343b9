//! Runs the subcommands of `litek8s dev`.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::LocalBoxFuture;
use litek8s_daemon::{print, println};
use litek8s_dev::{self as dev, Command, Place, PodCommand, Progress};
use tokio_util::sync::CancellationToken;

use crate::machine::Machine;
use crate::state::Directory;
use crate::{
    Options, Request, Shape, cut, down, faults, foreground, inside, list, load, outage, pod, probe, proxy,
    publish, request, respond, router, shape, status, up_command,
};

/// Executes the command line: on this machine for root, and otherwise in a container of Docker or Podman.
///
/// # Errors
/// With a single clear line when there is no such engine, the kernel lacks a feature, or a step failed.
pub fn run(options: Options, stop: CancellationToken) -> LocalBoxFuture<'static, Result<()>> {
    Box::pin(async move {
        if is_for_container(&options)? { dev::run(options, stop).await } else { obey(options, stop).await }
    })
}

/// Root gets a container only on request. A cluster that runs on this machine takes precedence over a recorded one,
/// because its own processes are started by such command lines.
fn is_for_container(options: &Options) -> Result<bool> {
    let runs_here = |name| Directory::of(name).path().exists();
    Ok(match dev::place(options) {
        Place::Here => false,
        _ if !probe::is_root() => true,
        Place::Container(name) => {
            ensure!(
                !runs_here(name),
                "cluster {name} runs without a container: run `litek8s dev down --name {name}` first"
            );
            true
        }
        Place::Recorded(name) => !runs_here(name),
        Place::Anywhere => false,
    })
}

async fn obey(options: Options, stop: CancellationToken) -> Result<()> {
    let program = || std::env::current_exe().context("find this program");
    match dev::command(options) {
        Command::Up(options) => up_command::run(*options, program()?, &stop).await,
        Command::Host { cluster } => up_command::host(&cluster.name, program()?, &stop).await,
        Command::Interrupt { call } => foreground::interrupt(&call),
        Command::Kill { cluster, member } => faults::kill(&cluster.name, &member),
        Command::Start { cluster, member } => faults::start(&cluster.name, &member, &program()?).await,
        Command::PowerOff { cluster, node } => faults::power_off(&cluster.name, &node).await,
        Command::Reboot { cluster, node } => faults::reboot(&cluster.name, &node, &program()?).await,
        Command::Pause { cluster, member } => faults::set_paused(&cluster.name, &member, true).await,
        Command::Resume { cluster, member } => faults::set_paused(&cluster.name, &member, false).await,
        Command::Shape { cluster, member, delay, rate, loss, direction } => {
            let wanted = Shape::default().delay(Duration::from_millis(delay));
            let wanted = wanted.rate_kbit(rate.unwrap_or(0)).loss_percent(loss);
            shape::shape(&cluster.name, &member, direction, wanted, &program()?).await
        }
        Command::Unshape { cluster, member } => shape::unshape(&cluster.name, &member).await,
        Command::Load { cluster, archives, tag } => {
            ensure!(tag.is_none() || archives.len() == 1, "--tag needs a single archive or image");
            let (program, progress) = (program()?, Progress::start());
            for source in &archives {
                load::load_any(&cluster.name, &program, source, tag.as_deref(), &progress).await?;
            }
            Ok(())
        }
        Command::Cut { cluster, between, only } => {
            cut::cut(&faults::load(&cluster.name)?.1.topology(), &between, only)
        }
        Command::Heal { cluster, between } => cut::heal(&faults::load(&cluster.name)?.1.topology(), &between),
        Command::Forward { cluster, home, port, to, off } => {
            let topology = faults::load(&cluster.name)?.1.topology();
            let to = if off { None } else { Some(topology.behind(&home, to.as_ref())?) };
            router::forward(&topology, &home, port, to)
        }
        Command::RestartRouter { cluster, home, off_for } => {
            let topology = faults::load(&cluster.name)?.1.topology();
            outage::power(&topology, &home, false).await?;
            // An interrupted command does not leave the router off.
            stop.run_until_cancelled(tokio::time::sleep(Duration::from_secs(off_for))).await;
            outage::power(&topology, &home, true).await
        }
        Command::Disconnect { cluster, home } => {
            outage::line(&faults::load(&cluster.name)?.1.topology(), &home, false).await
        }
        Command::Reconnect { cluster, home } => {
            outage::line(&faults::load(&cluster.name)?.1.topology(), &home, true).await
        }
        Command::Renumber { cluster, member } => {
            println!("{}", outage::renumber(&faults::load(&cluster.name)?.1.topology(), &member).await?);
            Ok(())
        }
        Command::Pod(PodCommand::Run(options)) => {
            std::process::exit(pod::run(&options, stop).await?);
        }
        Command::Exec { cluster, member, command } => inside::exec(&cluster.name, &member, &command),
        Command::Status { cluster, output, forwarded } => {
            let status = status::status(&cluster.name).await?.seen_from(forwarded);
            Ok(output.format.print(status::table(&status), &status)?)
        }
        Command::List { output } => {
            let mut clusters = list::list().await;
            clusters.extend(dev::in_containers().await);
            Ok(output.format.print(dev::table(&clusters), &clusters)?)
        }
        Command::Down { cluster } => down::down(&cluster.name, &Progress::start()),
        Command::Boot { cluster, node } => Machine::of(&cluster.name, &node).boot(),
        Command::Shaper { port } => {
            stop.run_until_cancelled(shape::shaper::run(&port)).await.unwrap_or(Ok(()))
        }
        Command::Proxy { cluster } => proxy::run(&cluster.name, stop).await,
        Command::Publish { cluster } => publish::run(&cluster.name, stop).await,
        Command::Respond { name, port } => respond::respond(&name, port, stop).await,
        Command::Request { url, source, timeout } => {
            let asked = Request { url, source, timeout: Duration::from_millis(timeout) };
            print!("{}", request::request(&asked).await?);
            Ok(())
        }
        Command::Forwarder { .. } => bail!("this subcommand works only on a cluster in a container"),
    }
}
