//! Snapshots of the whole cluster: saves one from a running or a stopped server, verifies it, and makes a new cluster of
//! one server from it.

mod attachments;
mod backup_settings;
mod former_flags;
pub mod lost;
mod plan;
mod source;
mod timeline;

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use http::Method;
use http_body_util::BodyExt;
use litek8s_client::transport::http1_client;
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::pki;
use litek8s_raft::{Remains, Summary};
use litek8s_store::{Command, Precondition};

use crate::backup::{Saving, head};
use crate::encryption::Encryption;
use crate::joining::{config, fetch_ca, unanswered};
use crate::passphrase::Passphrase;
use crate::protocol::SNAPSHOT_PATH;
use crate::retry;
use crate::shared::Shared;
use crate::{lease, membership, reset};
pub use plan::Plan;
pub use source::{Destination, Source};

/// The read timeout of a request for a snapshot, which the server has to write before it answers.
const WRITING: Duration = Duration::from_secs(600);

/// Writes the whole cluster of `server` to the file `path`, and reads the file again to verify it.
///
/// # Errors
/// When the passphrase is too short, the server refuses the token or does not answer, or the file cannot be written.
pub async fn save(
    path: &Path,
    passphrase: &Passphrase,
    server: &str,
    token: &TokenSource,
) -> anyhow::Result<Summary> {
    let passphrase = passphrase.for_sealing()?;
    let mut config = config(server)?;
    let token = token.read()?;
    config.read_timeout = Some(WRITING);
    config.root_cert = Some(vec![pki::der_of_pem(&fetch_ca(server, &token).await?)?]);
    let request = http::Request::builder()
        .method(Method::GET)
        .uri(SNAPSHOT_PATH)
        .header(http::header::AUTHORIZATION, format!("Bearer {}", token.reveal()))
        .body(())?;
    litek8s_daemon::gitignore::add(path)?;
    // Deriving the key takes seconds on a small machine, and a response that nobody reads for that long is reset.
    let mut file = Saving::begin(path, passphrase)?;
    let client = http1_client(config)?;
    let download = || async {
        let answer = client.send(request.clone().map(|()| kube::client::Body::empty())).await?;
        let (code, content) = (answer.status(), answer.into_body());
        if code.is_success() {
            return Ok(content);
        }
        let why = content.collect_bytes().await.unwrap_or_default();
        let status: kube::core::Status = serde_json::from_slice(&why).unwrap_or_default();
        Err(kube::Error::Api(kube::core::Status { code: code.as_u16(), ..status }.into()))
    };
    let waiting = |why: &str| litek8s_daemon::errln!("waiting for {server}: {why}");
    let mut content = match retry::until_final(download, waiting).await {
        Ok(content) => content,
        Err(kube::Error::Api(status)) => {
            bail!("{server} refuses: {} (HTTP {})", status.message, status.code)
        }
        Err(error) => return Err(error).with_context(|| unanswered(server)),
    };
    let written = || format!("write {}", path.display());
    while let Some(frame) = content.frame().await {
        let piece =
            frame.context("the server's response ended unexpectedly")?.into_data().unwrap_or_default();
        file.write_all(&piece).with_context(written)?;
    }
    let summary = file.finish(|backup| Ok(litek8s_raft::verify(|| backup.snapshot())?));
    summary.with_context(written)
}

/// Writes the content of a backup of all that a server has which does not run, committed or not.
///
/// # Errors
/// When its files are in use or damaged, or `to` fails.
pub fn write_stopped(data_dir: &Path, shared: &Shared, to: &mut dyn Write) -> anyhow::Result<()> {
    to.write_all(&head(shared)?)?;
    let mut config = litek8s_raft::Config::new(data_dir, "");
    Encryption::open_existing(&mut config)?;
    Ok(Remains::read(config)?.export(to)?)
}

/// Verifies a snapshot by reading all of it. Blocks.
///
/// # Errors
/// When the passphrase is wrong, or the file is damaged.
pub fn verify(path: &Path, passphrase: &Passphrase) -> anyhow::Result<Summary> {
    let backup = passphrase.open(path)?;
    litek8s_raft::verify(|| backup.snapshot()).with_context(|| path.display().to_string())
}

/// Refuses a data directory whose restore or reset was not completed.
pub fn check_restored(directory: &Path) -> anyhow::Result<()> {
    let (whole, at) = (!directory.join(reset::MARKER).exists(), directory.display());
    ensure!(
        whole,
        "a reset or restore of {at} did not finish. Do not delete anything; run that reset or \
         restore again"
    );
    Ok(())
}

/// The commands that delete the Leases and the list of the old cluster's servers, which are not part of the new
/// cluster.
pub(crate) fn forget(view: &litek8s_store::View) -> Vec<Command> {
    let leases = lease::keys(view);
    let members = [membership::key(), crate::live::MESH_ADDRESSES.key()]
        .into_iter()
        .filter(|key| view.get(key).is_some());
    let gone = leases.into_iter().chain(members);
    gone.map(|key| Command::Delete { key, precondition: Precondition::default() }).collect()
}

/// The line that says what the snapshot or data directory `at` contains.
pub fn report(at: &Path, summary: Summary) -> String {
    format!("{}: {} objects at revision {}\n", at.display(), summary.objects, summary.revision)
}
