//! The files that the flags of `dev up` name. They are read and checked before a container is created, and then copied
//! into it, because the container sees none of the user's files.

use std::path::Path;

use anyhow::{Context, Result, anyhow};
use litek8s_daemon::{text, yaml};
use serde_json::Value;

use crate::container::Container;
use crate::layout::{Choice, Layout};
use crate::options::UpOptions;
use crate::words::Words;

/// The fields of `configs.*.tls` in a `registries.yaml` that name further files.
const TLS_FILES: [&str; 3] = ["ca_file", "cert_file", "key_file"];

/// The contents of the files.
pub(crate) struct Inputs {
    /// The layout, if it comes from a file.
    topology: Option<Layout>,
    registries: Option<Registries>,
}

struct Registries {
    text: String,
    document: Value,
    /// The JSON pointer to each field that names a file, and the content of that file.
    files: Vec<(String, Vec<u8>)>,
}

impl Inputs {
    pub(crate) fn read(options: &UpOptions) -> Result<Self> {
        let layout = options.topology.layout(options.nodes, options.servers, options.witness)?;
        let registries = options
            .private_registry
            .as_deref()
            .map(|path| Registries::read(path).with_context(|| format!("failed to read {}", path.display())));
        Ok(Self {
            topology: matches!(options.topology, Choice::File(_)).then_some(layout),
            registries: registries.transpose()?,
        })
    }

    /// Copies the files into the container, and returns the command line with their paths there.
    pub(crate) async fn upload(self, container: &Container, mut words: Words) -> Result<Words> {
        // JSON is valid YAML.
        if let Some(layout) = self.topology {
            words = words
                .with("topology", container.upload("topology.yaml", &serde_json::to_vec(&layout)?).await?);
        }
        if let Some(Registries { text, mut document, files }) = self.registries {
            for (number, (pointer, content)) in files.iter().enumerate() {
                let path = container.upload(&format!("registry-{number}.pem"), content).await?;
                *document.pointer_mut(pointer).context("a field has disappeared")? = path.into();
            }
            let text = if files.is_empty() { text } else { document.to_string() };
            let path = container.upload("registries.yaml", text.as_bytes()).await?;
            words = words.with("private-registry", path);
        }
        Ok(words)
    }
}

impl Registries {
    fn read(path: &Path) -> Result<Self> {
        let text = text::read(path)?;
        // The file may contain passwords, so the error quotes nothing of it.
        let document = yaml::parse::<Value>(&text).map_err(|error| anyhow!(error.redacted()))?;
        let document = document.unwrap_or_else(|| Value::Object(serde_json::Map::new()));
        let mut files = Vec::new();
        for (host, config) in document["configs"].as_object().into_iter().flatten() {
            for field in TLS_FILES {
                let Some(named) = config["tls"][field].as_str().filter(|name| !name.is_empty()) else {
                    continue;
                };
                let named = path.with_file_name("").join(named);
                let content = text::read_bytes(&named)
                    .with_context(|| format!("the {field} of {host}, {}", named.display()))?;
                let key = host.replace('~', "~0").replace('/', "~1");
                files.push((format!("/configs/{key}/tls/{field}"), content));
            }
        }
        Ok(Self { text, document, files })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_certificates_of_registries_are_read_too() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("registries.yaml");
        std::fs::write(&path, "configs:\n  a/b:5000: {tls: {ca_file: ca.pem, key_file: ''}}\n  other:\n")
            .unwrap();
        let error = format!("{:#}", Registries::read(&path).err().unwrap());
        assert!(error.contains("the ca_file of a/b:5000") && error.contains("ca.pem"), "{error}");

        std::fs::write(directory.path().join("ca.pem"), "certificate").unwrap();
        let Registries { document, files, .. } = Registries::read(&path).unwrap();
        let [(pointer, content)] = &files[..] else { panic!("{files:?}") };
        assert_eq!(document.pointer(pointer).unwrap(), "ca.pem");
        assert_eq!(content, b"certificate");
    }
}
