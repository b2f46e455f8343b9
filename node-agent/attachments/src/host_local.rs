//! The addresses that the plugin host-local has chosen on this node.
//!
//! The pods' records are the only lasting state. The plugin's own files are not synced, and it cannot keep an address for
//! a pod's next sandbox; so each call gets a new directory, with a file for each address of another pod.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde_json::Value;

use crate::attachment::{Attachment, PLUGIN_DATA, addresses};
use crate::error::{AttachmentError, Result};
use crate::plugin::Plugins;
use crate::selection::address;

const PLUGIN: &str = "host-local";

/// By CNI network name and address: the pod's UID and its interface.
type Owners = BTreeMap<(String, IpAddr), (String, String)>;

#[derive(Default)]
pub(crate) struct Reservations(Mutex<Owners>);

impl Reservations {
    fn lock(&self) -> MutexGuard<'_, Owners> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes `ips` the interface's reservation. Returns false if another has one of them.
    pub(crate) fn reserve(&self, uid: &str, attachment: &Attachment) -> bool {
        let Some(name) = attachment.with_ipam(PLUGIN).and_then(|plugin| plugin["name"].as_str()) else {
            return true;
        };
        let owner = (uid.to_owned(), attachment.interface.clone());
        let keys: Vec<_> =
            attachment.ips.iter().filter_map(|ip| Some((name.to_owned(), address(ip)?))).collect();
        let mut owners = self.lock();
        owners.retain(|_, other| *other != owner);
        let is_free = keys.iter().all(|key| !owners.contains_key(key));
        if is_free {
            owners.extend(keys.into_iter().map(|key| (key, owner.clone())));
        }
        is_free
    }

    pub(crate) fn release(&self, uid: &str) {
        self.lock().retain(|_, owner| owner.0 != uid);
    }

    /// Has the plugin check and complete `ips`, and reserves them.
    pub(crate) async fn allocate(
        &self,
        plugins: &Plugins,
        uid: &str,
        attachment: &mut Attachment,
    ) -> Result<()> {
        let Some(plugin) = attachment.with_ipam(PLUGIN) else { return Ok(()) };
        let input = attachment.input(plugin, &Value::Null);
        let name = input["name"].as_str().unwrap_or_default();
        let directory = plugins.directory.join(PLUGIN_DATA).join(name);
        let failed = |error| AttachmentError::Io("write the files of host-local", error);
        // A further round means that another pod has taken the address meanwhile.
        loop {
            let taken = self.of_others(name, uid, &attachment.interface);
            write_taken(&directory, &taken).await.map_err(failed)?;
            let result = plugins.add(PLUGIN, attachment, &input).await;
            tokio::fs::remove_dir_all(&directory).await.map_err(failed)?;
            let chosen = addresses(&result?);
            if chosen.iter().any(|one| taken.contains(&one.addr())) {
                return Err(AttachmentError::Plugin(
                    PLUGIN.to_owned(),
                    "it chose another pod's address".to_owned(),
                ));
            }
            attachment.ips = chosen.iter().map(ToString::to_string).collect();
            if self.reserve(uid, attachment) {
                return Ok(());
            }
        }
    }

    fn of_others(&self, name: &str, uid: &str, interface: &str) -> Vec<IpAddr> {
        let owners = self.lock();
        let others =
            owners.iter().filter(|(key, owner)| key.0 == name && (owner.0 != uid || owner.1 != interface));
        others.map(|(key, _)| key.1).collect()
    }
}

async fn write_taken(directory: &Path, taken: &[IpAddr]) -> io::Result<()> {
    tokio::fs::create_dir_all(directory).await?;
    for address in taken {
        tokio::fs::write(directory.join(address.to_string()), "taken").await?;
    }
    Ok(())
}
