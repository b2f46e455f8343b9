//! The two files of a pod's saved objects. All Secrets and tokens are in one on a tmpfs, which outlasts the agent but not
//! a boot. `objects.json` has the rest and, encrypted, those that a boot without a server needs. Everything here blocks.

use std::io;

use litek8s_daemon::files::{private_directory, write_private};

use super::{Layout, Saved, VERSION};
use crate::node_key::{Key, KeyState};
use crate::objects::Sources;

/// What the files hold.
#[derive(Clone, Default)]
pub(super) struct Files {
    in_memory: Option<Saved>,
    /// `None` without a file.
    on_disk: Option<Saved>,
    /// The key and the content of its encrypted part, if they are known.
    decrypted: Option<(Key, Saved)>,
}

impl Saved {
    /// Removes the Secrets and tokens, and returns them.
    fn take_secrets(&mut self) -> Self {
        Self {
            mounted: self.mounted.take_secrets(),
            fetched: self.fetched.take_secrets(),
            pull_secrets: std::mem::take(&mut self.pull_secrets),
            tokens: std::mem::take(&mut self.tokens),
            ..Self::default()
        }
    }

    fn parse(json: Vec<u8>) -> Option<Self> {
        serde_json::from_str(&String::from_utf8(json).ok()?).ok()
    }
}

impl Files {
    /// A file that a power cut has damaged counts as empty.
    pub(super) fn read(layout: &Layout) -> Self {
        let on_disk = layout.objects().load::<Saved>().unwrap_or_else(|_| Some(Saved::default()));
        Self {
            in_memory: std::fs::read(layout.secrets()).ok().and_then(Saved::parse),
            on_disk: on_disk.map(|saved| if saved.version <= VERSION { saved } else { Saved::default() }),
            decrypted: None,
        }
    }

    fn encrypted(&self) -> &str {
        self.on_disk.as_ref().and_then(|saved| saved.encrypted.as_deref()).unwrap_or_default()
    }

    /// Whether only the encrypted part has the Secrets, as after a boot.
    pub(super) fn needs_key(&self) -> bool {
        self.in_memory.is_none() && !self.encrypted().is_empty()
    }

    /// Returns whether `key` is the right one.
    pub(super) fn decrypt(&mut self, uid: &str, key: Key) -> bool {
        self.decrypted = key.decrypt(uid, self.encrypted()).and_then(Saved::parse).map(|saved| (key, saved));
        self.decrypted.is_some()
    }

    /// Whether the disk may have Secrets in plain text, which 0.4.0 has saved.
    pub(super) fn may_be_plain(&self) -> bool {
        self.on_disk.as_ref().is_some_and(|saved| saved.encrypted.is_none())
    }

    /// The objects of both files.
    pub(super) fn content(&self) -> Saved {
        let mut all = Saved { version: 0, encrypted: None, ..self.on_disk.clone().unwrap_or_default() };
        let secrets = self.in_memory.as_ref().or(self.decrypted.as_ref().map(|(_, secrets)| secrets));
        if let Some(secrets) = secrets {
            all.mounted.extend(&secrets.mounted);
            all.fetched.extend(&secrets.fetched);
            all.pull_secrets.extend(&secrets.pull_secrets);
            all.tokens.extend(secrets.tokens.clone());
        }
        all
    }

    /// Writes the files whose content differs. A failure of one does not keep the other from being written.
    pub(super) fn write(
        &mut self,
        layout: &Layout,
        mut saved: Saved,
        key: KeyState,
        is_synced: bool,
    ) -> io::Result<()> {
        let secrets = saved.take_secrets();
        let in_memory = self.write_to_memory(layout, &secrets);
        // After a boot, a container starts from the image of its last run.
        let for_boot = Saved { pull_secrets: Sources::default(), ..secrets };
        self.write_to_disk(layout, saved, for_boot, key, is_synced).and(in_memory)
    }

    fn write_to_memory(&mut self, layout: &Layout, secrets: &Saved) -> io::Result<()> {
        if secrets != self.in_memory.as_ref().unwrap_or(&Saved::default()) {
            private_directory(&layout.projected().map_err(io::Error::other)?)?;
            write_private(&layout.secrets(), &serde_json::to_vec(secrets)?)?;
            self.in_memory = Some(secrets.clone());
        }
        Ok(())
    }

    fn write_to_disk(
        &mut self,
        layout: &Layout,
        plain: Saved,
        secrets: Saved,
        key: KeyState,
        is_synced: bool,
    ) -> io::Result<()> {
        if let (KeyState::Ready(key), None) = (key, &self.decrypted) {
            // Otherwise each restart of the agent would rewrite the file.
            self.decrypt(layout.uid(), key);
        }
        let is_current =
            |key| self.decrypted.as_ref().is_some_and(|(used, had)| *used == key && *had == secrets);
        let (encrypted, decrypted) = match key {
            KeyState::Ready(key) if is_current(key) => (self.encrypted().to_owned(), self.decrypted.clone()),
            KeyState::Pending | KeyState::Unavailable => {
                (self.encrypted().to_owned(), self.decrypted.clone())
            }
            KeyState::Ready(key) if secrets != Saved::default() => {
                (key.encrypt(layout.uid(), serde_json::to_vec(&secrets)?)?, Some((key, secrets)))
            }
            KeyState::Ready(_) | KeyState::Off => (String::new(), None),
        };
        let is_empty = encrypted.is_empty() && plain == Saved::default();
        let content = Saved { version: VERSION, encrypted: Some(encrypted), ..plain };
        if self.on_disk.as_ref().map_or(is_empty, |on_disk| *on_disk == content) {
            return Ok(());
        }
        private_directory(&layout.0)?;
        // Only a synced write removes the earlier versions from the file.
        let drops_secrets = key == KeyState::Off && !self.encrypted().is_empty();
        if is_synced || drops_secrets || self.may_be_plain() {
            layout.objects().save(&content)?;
        } else {
            layout.objects().append(&content)?;
        }
        (self.on_disk, self.decrypted) = (Some(content), decrypted);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::Reference;

    fn read(directory: &str) -> Files {
        Files::read(&Layout(format!("{}/../../compat/{directory}", env!("CARGO_MANIFEST_DIR")).into()))
    }

    #[test]
    fn a_file_without_an_encrypted_part_is_read() {
        let files = read("releases/4e8b520/pod");
        assert!(files.may_be_plain() && files.content().service_variables.is_some());
    }

    #[test]
    fn the_encrypted_part_of_0_5_0_is_read() {
        let json = include_str!("../../../../../compat/releases/pod-objects.json");
        let mut files = Files { on_disk: Saved::parse(json.into()), ..Files::default() };
        assert!(files.needs_key() && files.decrypt("uid-1", Key(*b"placeholder, it protects nothing")));
        let saved = files.content();
        let login = saved.mounted.require(&Reference::secret("login"), None).unwrap().unwrap();
        assert_eq!(login.files()["password"], b"placeholder");
        assert_eq!(saved.tokens["3607/"].value, "placeholder");
    }
}
