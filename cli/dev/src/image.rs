//! The image of a cluster's container: its default name, its download, and the check of its version.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::engine::Engine;
use crate::progress::Progress;

/// The version of this program. The one in the container must be the same, because it gets this one's command lines.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The repository in which a release has published its image.
const PUBLISHED: Option<&str> = option_env!("LITEK8S_NODE_IMAGE");
/// The repository of the image that `make node-image` builds.
const LOCAL: &str = "localhost/litek8s-node";

/// The image of this version.
pub(crate) fn default_name() -> String {
    format!("{}:{VERSION}", PUBLISHED.filter(|name| !name.is_empty()).unwrap_or(LOCAL))
}

/// Whether a text has only the characters of an image's name, and so cannot be mistaken for a flag.
pub(crate) fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-/:@".contains(c))
}

/// Downloads the image unless the engine has it, and returns its id.
pub(crate) async fn ensure_present(engine: Engine, name: &str, progress: &Progress) -> Result<String> {
    if let Some(id) = id(engine, name).await? {
        return Ok(id);
    }
    ensure!(
        !name.starts_with("localhost/"),
        "{engine} has no image {name}: build its archive with `make node-image` in the source of litek8s \
         {VERSION} and load that with `{engine} load`, or name another image with --image"
    );
    progress.say(format!("downloading {name}"));
    let mut pull = engine.command();
    // The engine shows its own progress.
    let pull = pull.args(["pull", name]).stdout(Stdio::inherit()).stderr(Stdio::piped()).spawn()?;
    engine.expect_success(&pull.wait_with_output().await?).with_context(|| {
        format!("failed to download {name}; `{engine} load` can import it from an archive instead")
    })?;
    id(engine, name).await?.with_context(|| format!("{engine} has no image {name} after downloading it"))
}

async fn id(engine: Engine, name: &str) -> Result<Option<String>> {
    Ok(engine.inspect("image", name).await?.and_then(|image| Some(image["Id"].as_str()?.to_owned())))
}

/// Asks the image's program for its version. Neither a tag nor a label would prove it.
pub(crate) async fn check_version(engine: Engine, name: &str) -> Result<()> {
    let ask =
        ["run", "--rm", "--pull=never", "--network=none", "--entrypoint=litek8s", name, "version", "-ojson"];
    let answer =
        engine.run(&ask).await.with_context(|| format!("failed to run litek8s in the image {name}"))?;
    let answer: Value = serde_json::from_str(&answer).unwrap_or_default();
    let version = answer["version"].as_str().unwrap_or("of an unknown version");
    ensure!(
        version == VERSION,
        "the image {name} contains litek8s {version}, but this is litek8s {VERSION}: use an image of the same \
         version with --image, or the litek8s command of that version"
    );
    Ok(())
}
