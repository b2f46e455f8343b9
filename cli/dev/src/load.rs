//! The sources of `dev load`: an archive, standard input, or an image that Docker or Podman has. An archive is streamed,
//! and never stored on the way.

use std::fs::File;
use std::io::{self, IsTerminal, PipeReader};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use tokio::process::Child;
use tokio_util::sync::CancellationToken;

use crate::call::Running;
use crate::engine::Engine;
use crate::image;
use crate::words::Words;

/// A missing file with such an ending is reported as a missing file.
const ARCHIVE_ENDINGS: [&str; 4] = [".tar", ".tgz", ".gz", ".zst"];

/// Whether an argument names an image: it could be the name of one, and there is no such file. A directory of that name
/// does not count, because it is usually the image's source.
pub fn is_image(source: &Path) -> bool {
    let could_be =
        |name: &str| image::is_name(name) && !ARCHIVE_ENDINGS.iter().any(|end| name.ends_with(end));
    source.to_str().is_some_and(could_be) && !source.is_file()
}

/// Opens an archive. Returns `None` for `-`, which is standard input.
///
/// # Errors
/// When it cannot be opened, or is a directory or a terminal.
pub fn open_archive(path: &Path) -> Result<Option<File>> {
    ensure!(
        !path.is_dir(),
        "it is a directory: pipe an OCI layout in, as in `tar -cC DIR . | litek8s dev load -`"
    );
    let file = (path != Path::new("-")).then(|| File::open(path)).transpose()?;
    ensure!(
        !file.as_ref().map_or_else(|| io::stdin().is_terminal(), IsTerminal::is_terminal),
        "it is a terminal: name an image, or pipe an archive in"
    );
    Ok(file)
}

/// An engine that is writing an image's archive into a pipe.
#[derive(Debug)]
pub struct Export {
    engine: Engine,
    child: Child,
}

impl Export {
    /// Starts the export from the first engine that has the image.
    ///
    /// # Errors
    /// When no engine has it.
    pub async fn start(name: &str) -> Result<(Self, PipeReader)> {
        Self::from_first(&Engine::ALL, name).await
    }

    async fn from_first(engines: &[Engine], name: &str) -> Result<(Self, PipeReader)> {
        let mut reasons = Vec::new();
        for &engine in engines {
            match engine.inspect("image", name).await {
                Ok(Some(_)) => {
                    let (reader, writer) = io::pipe()?;
                    let mut save = engine.command();
                    let child = save.args(["save", name]).stdout(writer).stderr(Stdio::piped()).spawn()?;
                    return Ok((Self { engine, child }, reader));
                }
                Ok(None) => reasons.push(format!("{engine} has no such image: build or pull it first")),
                Err(error) => reasons.push(format!("{error:#}")),
            }
        }
        bail!("{name} is neither a file nor an image:\n{}", reasons.join("\n"))
    }

    /// The name under which to import the image. Podman's archive would call `app:1` `localhost/app:1`, which a pod with
    /// the name that the user has typed would not find.
    pub fn tag(name: &str) -> Option<&str> {
        (!name.contains('@') && !name.starts_with("sha256:")).then_some(name)
    }

    /// Waits for the engine, and combines its result with that of the import. A failure of either one also makes the
    /// other fail, so both are reported.
    ///
    /// # Errors
    /// When the export or the import has failed.
    pub async fn finish(self, imported: Result<()>) -> Result<()> {
        let output = self.child.wait_with_output().await?;
        match (imported, self.engine.expect_success(&output)) {
            (Err(import), Err(export)) if !output.stderr.is_empty() => {
                bail!("{import:#}\n`{} save` failed: {export:#}", self.engine)
            }
            (imported, exported) => imported.and(exported),
        }
    }
}

/// Streams one source into `dev load` in the container.
pub(crate) async fn load(
    cluster: &Running,
    words: &Words,
    source: &Path,
    stop: &CancellationToken,
) -> Result<()> {
    let mut words = words.clone().with_positional("-");
    let name = source.to_string_lossy();
    let loaded = if is_image(source) {
        let (export, archive) = Export::from_first(&[cluster.container.engine], &name).await?;
        if let Some(tag) = Export::tag(&name).filter(|_| !words.has("tag")) {
            words = words.with("tag", tag);
        }
        export.finish(cluster.feed(&words, archive.into(), stop).await).await
    } else {
        let file = open_archive(source).with_context(|| format!("failed to read {name}"))?;
        cluster.feed(&words, file.map_or_else(Stdio::inherit, Stdio::from), stop).await
    };
    // The container knows every source only as `-`.
    if source == Path::new("-") { loaded } else { loaded.with_context(|| format!("failed to load {name}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_archive_is_not_taken_for_an_image() {
        for name in ["nginx", "app:1", "registry.test:5000/shop/app@sha256:ab"] {
            assert!(is_image(Path::new(name)), "{name}");
        }
        // Tests run in the crate's directory.
        for path in ["-", "--all", "app.tar", "out/app.tar.gz", "./app", "/dev/fd/63", "my app", "Cargo.toml"]
        {
            assert!(!is_image(Path::new(path)), "{path}");
        }
    }
}
