//! Runs the subcommands of `litek8s dev` for clusters in containers.

use anyhow::{Result, ensure};
use futures::future::LocalBoxFuture;
use tokio_util::sync::CancellationToken;

use crate::call::Running;
use crate::name::ClusterName;
use crate::options::{Command, Options};
use crate::record::Directory;
use crate::relay::Forwarded;
use crate::{forwarder, list, load, up};

/// Where a command line should run, as far as this crate can tell.
#[derive(Debug, PartialEq, Eq)]
pub enum Place<'a> {
    /// It asks for a container for this cluster.
    Container(&'a ClusterName),
    /// This user has created the cluster in a container before.
    Recorded(&'a ClusterName),
    /// That depends on who runs it.
    Anywhere,
    /// It needs neither a cluster nor a privilege.
    Here,
}

/// Where a command line should run.
pub fn place(options: &Options) -> Place<'_> {
    let Some(name) = &options.given.cluster else {
        return if matches!(options.command, Command::List { .. }) { Place::Anywhere } else { Place::Here };
    };
    let asks_for_engine = matches!(&options.command, Command::Up(up) if up.engine.is_some());
    if asks_for_engine || options.given.words.has("image") {
        Place::Container(name)
    } else if Directory::of(name).is_ok_and(|directory| directory.load().is_some()) {
        Place::Recorded(name)
    } else {
        Place::Anywhere
    }
}

/// The subcommand of a command line.
pub fn command(options: Options) -> Command {
    options.command
}

/// Executes the command line with Docker or Podman. It ends the process if a subcommand fails inside the container,
/// which has then printed its own error.
///
/// # Errors
/// With what to do, when there is no usable engine, image or cluster.
pub fn run(options: Options, stop: CancellationToken) -> LocalBoxFuture<'static, Result<()>> {
    Box::pin(async move {
        match obey(options, stop).await? {
            0 => Ok(()),
            code => std::process::exit(code),
        }
    })
}

/// Returns the exit code.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a new subcommand runs in the container without a change here"
)]
async fn obey(Options { given, command }: Options, stop: CancellationToken) -> Result<i32> {
    let find = async || match &given.cluster {
        Some(name) => Running::find(name).await,
        None => anyhow::bail!("this subcommand runs only on Linux"),
    };
    let words = &given.words;
    match command {
        Command::Up(options) => up::up(&options, words.clone(), &stop).await?,
        Command::Down { cluster } => up::down(&cluster.name).await?,
        Command::Forwarder { cluster } => forwarder::run(&cluster.name, stop).await?,
        Command::List { output } => {
            let clusters = list::list().await?;
            output.format.print(list::table(&clusters), &clusters)?;
        }
        Command::Load { archives, tag, .. } => {
            ensure!(tag.is_none() || archives.len() == 1, "--tag needs a single archive or image");
            let cluster = find().await?;
            for source in &archives {
                load::load(&cluster, words, source, &stop).await?;
            }
        }
        Command::Status { .. } => {
            let cluster = find().await?;
            let forwarded = Forwarded {
                server: cluster.spec.server(),
                kubeconfig: cluster.directory.users_kubeconfig().display().to_string(),
                published: forwarder::published(&cluster.directory),
            };
            return cluster
                .pass(&words.clone().with("forwarded", serde_json::to_string(&forwarded)?), &stop)
                .await;
        }
        Command::Exec { .. } | Command::Pod(_) => return find().await?.attach(words, &stop).await,
        _ => return find().await?.pass(words, &stop).await,
    }
    Ok(0)
}
