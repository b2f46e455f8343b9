//! `litek8s image`. It works on the store itself, whether or not an agent runs; one that does sees the change at once.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use k8s_openapi::jiff::Timestamp;
use litek8s_command::output::{Output, columns, describe_age, describe_size, print};
use litek8s_daemon::{eprint, eprintln};
use litek8s_image::{ImageSummary, ImportOptions, Limits, Progress, Reference, Removal, Store, StoreError};
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::store_dir;

/// In the store's folder. An agent holds a lock on it while it holds the images of all containers.
const AGENT_LOCK: &str = "agent.lock";
/// How long an interrupted command may tidy up. One that waits for input never notices.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(2);
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
const ID_DIGITS: usize = 12;

/// The arguments of `litek8s image`.
#[derive(Debug, clap::Args)]
pub struct ImageCommand {
    /// The agent's state directory
    #[arg(
        long = "data-dir",
        visible_alias = "state-dir",
        global = true,
        value_name = "DIR",
        default_value = "/var/lib/litek8s/agent"
    )]
    state_dir: PathBuf,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Import image archives on this node. Imported images are kept until you remove them
    Import {
        /// Archives from `docker save`, or OCI layouts in a tar file (plain, gzip or zstd); - reads
        /// standard input
        #[arg(required = true, value_name = "ARCHIVE")]
        archives: Vec<PathBuf>,
        /// Import the archive's image under this name
        #[arg(long, short, value_name = "NAME")]
        tag: Option<Reference>,
    },
    /// List the images of this node
    #[command(visible_alias = "ls")]
    List(Output),
    /// Remove images that no pod of this node uses
    #[command(visible_alias = "rm")]
    Remove {
        /// Image names or ID prefixes
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
    },
}

impl ImageCommand {
    /// Runs the command to its end, or until `shutdown`.
    pub async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        let (result_tx, result_rx) = tokio::sync::oneshot::channel();
        let cancel = shutdown.clone();
        // Not one of tokio's threads, which the process would wait for.
        std::thread::spawn(move || result_tx.send(self.execute(&cancel)));
        let interrupted = async {
            shutdown.cancelled().await;
            tokio::time::sleep(INTERRUPT_TIMEOUT).await;
        };
        tokio::select! {
            result = result_rx => result?,
            () = interrupted => bail!("interrupted"),
        }
    }

    fn execute(self, cancel: &CancellationToken) -> anyhow::Result<()> {
        if !rustix::process::geteuid().is_root() {
            bail!("a node's images belong to root: run this with sudo");
        }
        if !self.state_dir.is_dir() {
            let dir = self.state_dir.display();
            if !matches!(self.action, Action::Import { .. }) {
                bail!("{dir} does not exist: give the agent's --data-dir");
            }
            // Images may be imported before the agent's first start.
            eprintln!("creating {dir}; an agent with another --data-dir will not see these images");
        }
        let store = Store::open(&store_dir(&self.state_dir), Limits::default())?;
        match self.action {
            Action::Import { archives, tag } => {
                if tag.is_some() && archives.len() > 1 {
                    bail!("--tag needs a single archive");
                }
                let (options, mut report) = (ImportOptions { tag, cancel: cancel.clone() }, String::new());
                // Printed at the end, so that a reader that goes away stops no import.
                let result = archives.iter().try_for_each(|path| {
                    let imported = import(&store, path, &options);
                    report += &imported.with_context(|| format!("failed to import {}", path.display()))?;
                    anyhow::Ok(())
                });
                let written = print(report);
                result.and(written.map_err(Into::into))
            }
            Action::List(output) => {
                let images = store.list()?;
                Ok(output.format.print(table(&images), &json(&images))?)
            }
            Action::Remove { images } => remove(&store, &self.state_dir, &images),
        }
    }
}

/// Returns a line for each name.
fn import(store: &Store, path: &Path, options: &ImportOptions) -> anyhow::Result<String> {
    let archive = if path == Path::new("-") {
        io::stdin().as_fd().try_clone_to_owned()?.into()
    } else {
        File::open(path)?
    };
    if archive.is_terminal() {
        bail!("it is a terminal: pipe an archive in, as in `docker save IMAGE | litek8s image import -`");
    }
    if archive.metadata()?.is_dir() {
        bail!("it is a directory: pipe an OCI layout in, as in `tar -cC DIR . | litek8s image import -`");
    }
    let (is_watched, mut drawn) = (io::stderr().is_terminal(), Instant::now());
    let imported = store.import(archive, options, &mut |progress| {
        if is_watched && (progress.total_layers > 0 || drawn.elapsed() >= REDRAW_INTERVAL) {
            eprint!("\r{}: {}\x1b[K", path.display(), describe_progress(&progress));
            drawn = Instant::now();
        }
    });
    if is_watched {
        eprint!("\r\x1b[K");
    }
    Ok(imported?
        .iter()
        .map(|image| format!("imported {} ({})\n", image.name, describe_size(image.size)))
        .collect())
}

/// Goes on after an image that cannot be removed.
fn remove(store: &Store, state_dir: &Path, images: &[String]) -> anyhow::Result<()> {
    // Containers outlive their agent, and without it nobody knows which images they use.
    let has_pods = state_dir.join("sandboxes").read_dir().is_ok_and(|mut entries| entries.next().is_some());
    let removal = if has_pods && !is_agent_running(store) { Removal::NamesOnly } else { Removal::Complete };
    let (mut report, mut failures) = (String::new(), Vec::<StoreError>::new());
    for image in images {
        match store.remove(image, removal) {
            Ok(names) if names.is_empty() => report += &format!("removed {image}\n"),
            Ok(names) => report.extend(names.iter().map(|name| format!("removed {name}\n"))),
            Err(error) => failures.push(error),
        }
    }
    if removal == Removal::NamesOnly && !report.is_empty() {
        report += "The agent is not running. When it starts, it deletes the files that no pod uses.\n";
    }
    let written = print(report);
    if !failures.is_empty() {
        bail!("{}", failures.iter().map(StoreError::to_string).collect::<Vec<_>>().join("; "));
    }
    Ok(written?)
}

/// Tells `litek8s image remove` that every image in use is held, for as long as the file is open.
pub(super) fn hold_agent_lock(store: &Store) -> io::Result<File> {
    let mode = litek8s_daemon::files::PRIVATE_FILE;
    let file = File::options().append(true).create(true).mode(mode).open(store.dir().join(AGENT_LOCK))?;
    file.lock()?;
    Ok(file)
}

fn is_agent_running(store: &Store) -> bool {
    let file = File::open(store.dir().join(AGENT_LOCK));
    file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(std::fs::TryLockError::WouldBlock)))
}

/// A line for each tag. An image without tags is shown by its digests.
fn table(images: &[ImageSummary]) -> String {
    let mut rows = Vec::new();
    for image in images {
        let (digests, tags): (Vec<_>, Vec<_>) =
            image.names.iter().map(String::as_str).partition(|it| it.contains('@'));
        let names = [tags, digests].into_iter().find(|names| !names.is_empty()).unwrap_or(vec!["<none>"]);
        let source = if image.imported { "imported" } else { "pulled" };
        let age = describe_age(image.last_used.elapsed().unwrap_or_default());
        let used = if image.in_use { "in use".to_owned() } else { format!("{age} ago") };
        let (id, size) = (&image.id.hex()[..ID_DIGITS], describe_size(image.size));
        rows.extend(names.into_iter().map(|name| [name, id, &size, source, &used].map(str::to_owned)));
    }
    rows.sort();
    columns(["NAME", "ID", "SIZE", "SOURCE", "LAST USED"], rows.into_iter())
}

fn json(images: &[ImageSummary]) -> impl Serialize {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Item<'a> {
        id: String,
        names: &'a [String],
        size_bytes: u64,
        imported: bool,
        in_use: bool,
        last_used: String,
    }
    let items = images.iter().map(|image| Item {
        id: image.id.to_string(),
        names: &image.names,
        size_bytes: image.size,
        imported: image.imported,
        in_use: image.in_use,
        last_used: format!("{:.0}", Timestamp::try_from(image.last_used).unwrap_or_default()),
    });
    items.collect::<Vec<_>>()
}

pub(super) fn describe_progress(progress: &Progress) -> String {
    let Progress { bytes, total_bytes, layers, total_layers, .. } = *progress;
    let transfer = match total_bytes {
        0 => (bytes > 0).then(|| describe_size(bytes)),
        _ => Some(format!("{} of {}", describe_size(bytes), describe_size(total_bytes))),
    };
    let unpacking = (total_layers > 0).then(|| format!("{layers} of {total_layers} layers unpacked"));
    transfer.into_iter().chain(unpacking).collect::<Vec<_>>().join(", ")
}
