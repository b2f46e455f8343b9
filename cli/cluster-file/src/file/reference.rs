//! Where a secret is kept. The cluster file holds only such references, and no message repeats a secret.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use litek8s_daemon::text;
use serde_json::Value;

use super::syntax::locate;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reference {
    Variable(String),
    File(PathBuf),
}

impl Reference {
    pub(super) fn new(written: &Value, directory: &Path) -> Result<Self> {
        let only =
            written.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.iter().next());
        let is_variable = |name: &str| name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
        match only.and_then(|(key, value)| Some((key.as_str(), value.as_str().filter(|it| !it.is_empty())?)))
        {
            Some(("fromEnv", name)) if is_variable(name) => Ok(Self::Variable(name.to_owned())),
            Some(("fromFile", path)) => locate(path, directory).map(Self::File),
            _ => bail!("the file holds no secrets: write {{fromEnv: VARIABLE}} or {{fromFile: PATH}} here"),
        }
    }

    /// An empty value is refused, because it mostly comes from a command that failed to fetch the secret.
    pub(super) fn bytes(&self) -> Result<Vec<u8>> {
        let (bytes, place) = match self {
            Self::Variable(name) => {
                let value =
                    std::env::var_os(name).with_context(|| format!("the variable {name} is not set"))?;
                (value.into_encoded_bytes(), format!("the variable {name}"))
            }
            Self::File(path) => {
                let place = path.display().to_string();
                (text::read_bytes(path).with_context(|| format!("failed to read {place}"))?, place)
            }
        };
        ensure!(!bytes.is_empty(), "{place} is empty");
        Ok(bytes)
    }

    /// Without the line break that an editor adds.
    pub(super) fn line(&self) -> Result<String> {
        Ok(text::decode(&self.bytes()?)?.trim_end_matches(['\r', '\n']).to_owned())
    }
}
