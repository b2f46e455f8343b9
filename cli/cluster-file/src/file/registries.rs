//! The `registries` of the cluster file: the nodes' `registries.yaml`, with references in place of credentials, and with
//! certificates that are on the owner's computer.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::reference::Reference;
use super::syntax::locate;
use crate::release::sha256;

/// Where a node keeps the certificates. `machine.sh` has this directory too, and knows our file by its first line.
const DIRECTORY: &str = "/etc/litek8s/registries";
const HEADER: &str = "# Written by litek8s cluster apply. Change the cluster file instead of this one.";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Registries {
    document: Value,
    /// The values to fill in, by the keys that lead to them.
    credentials: Vec<(Vec<String>, Reference)>,
    certificates: Vec<(Vec<String>, Reference)>,
}

/// What every node gets. There is no `Debug`, because it has the credentials.
pub(crate) struct RegistryFiles {
    pub(crate) configuration: String,
    /// By their names, which are their checksums. So the checksum of `configuration` covers them too.
    pub(crate) certificates: BTreeMap<String, Vec<u8>>,
}

impl Registries {
    pub(super) fn new(document: Value, directory: &Path) -> Result<Self> {
        let mut registries =
            Self { document: document.clone(), credentials: Vec::new(), certificates: Vec::new() };
        registries.visit(&[], &document, directory).context("registries")?;
        Ok(registries)
    }

    /// Checks the value at `keys`, and collects its references.
    fn visit(&mut self, keys: &[&str], value: &Value, directory: &Path) -> Result<()> {
        let owned = || keys.iter().map(|key| (*key).to_owned()).collect();
        let known: &[&str] = match keys {
            _ if value.is_null() => return Ok(()),
            [] => &["mirrors", "configs"],
            // The keys of these are registries and regular expressions.
            [_] | ["mirrors", _, "rewrite"] => &[],
            ["mirrors", _] => &["endpoint", "rewrite"],
            ["configs", _] => &["auth", "tls"],
            ["configs", _, "auth"] => &["username", "password", "auth", "identity_token"],
            ["configs", _, "tls"] => &["ca_file", "cert_file", "key_file", "insecure_skip_verify"],
            ["mirrors", _, "endpoint"] => return check_endpoints(value),
            ["configs", _, "auth", "username"] if value.is_string() => return Ok(()),
            ["configs", _, "auth", _] => {
                self.credentials.push((owned(), Reference::new(value, directory)?));
                return Ok(());
            }
            [.., "tls", "insecure_skip_verify"] => {
                return value.as_bool().map(drop).context("expected true or false");
            }
            ["configs", _, "tls", _] => {
                let path = locate(
                    value.as_str().context("expected the path of a file on this computer")?,
                    directory,
                )?;
                self.certificates.push((owned(), Reference::File(path)));
                return Ok(());
            }
            _ => return value.as_str().map(drop).context("expected a text"),
        };
        for (key, inner) in value.as_object().context("expected keys with values")? {
            if !known.is_empty() && !known.contains(&key.as_str()) {
                // A missing space or colon makes a password part of a key.
                let named =
                    if keys.len() < 2 || keys[0] == "mirrors" { format!(" `{key}`") } else { String::new() };
                bail!("unknown key{named}, expected one of {}", known.join(", "));
            }
            self.visit(&[keys, &[key.as_str()]].concat(), inner, directory).with_context(|| key.clone())?;
        }
        Ok(())
    }

    /// Reads the credentials and the certificates.
    pub(crate) fn read(&self) -> Result<RegistryFiles> {
        let (mut document, mut certificates) = (self.document.clone(), BTreeMap::new());
        let mut set = |keys: &[String], value: String| {
            *keys.iter().fold(&mut document, |parent, key| &mut parent[key]) = value.into();
        };
        let place = |keys: &[String]| format!("registries: {}", keys.join(": "));
        for (keys, reference) in &self.credentials {
            set(keys, reference.line().with_context(|| place(keys))?);
        }
        for (keys, reference) in &self.certificates {
            let content = reference.bytes().with_context(|| place(keys))?;
            let name = format!("{}.pem", sha256(&content));
            set(keys, format!("{DIRECTORY}/{name}"));
            certificates.insert(name, content);
        }
        document.sort_all_objects();
        // JSON is valid YAML.
        Ok(RegistryFiles { configuration: format!("{HEADER}\n{document:#}\n"), certificates })
    }
}

impl RegistryFiles {
    pub(crate) fn sum(&self) -> String {
        sha256(self.configuration.as_bytes())
    }
}

fn check_endpoints(value: &Value) -> Result<()> {
    let urls = value.as_array().and_then(|urls| urls.iter().map(Value::as_str).collect::<Option<Vec<_>>>());
    let has_login = urls.context("expected a list of URLs")?.iter().any(|url| url.contains('@'));
    ensure!(!has_login, "the file holds no secrets: move the login from this URL to `configs`");
    Ok(())
}
